"""Carries messages between two sites: over several connections, compressed, and at a limited rate.

A lost packet halves the rate of its TCP connection, so there are several. Nothing that the other
site sends is trusted: what cannot be decoded within a bound is BAD_MESSAGE.
"""

import dataclasses
from compression import zstd
from itertools import cycle

import trio

from dfs import config
from dfs.config.key_file import Keyring
from dfs.errors import OTHER_SHARD, Code, Failure, printable
from dfs.mirror.protocol import ANSWER_MAX_BYTES, Packed
from dfs.net.rpc import Endpoint, Identity, Pool, Reply
from dfs.net.rpc.codec import Message, decode_as, encode
from dfs.rules.levels import OURS, Release
from dfs.runtime import Env
from dfs.runtime.network import Buffer

ROLE = "mirror"
CONNECTIONS, ZSTD_LEVEL = 4, 3
CALL_S, SILENCE_S = 3600.0, 300.0  # a source may wait for a silent client, or read a whole chunk
TEXT_MAX = 400  # characters of the other site's message


def endpoint_of(env: Env, key: bytes | Keyring, rpc: config.Rpc, shard: int = 0) -> Endpoint:
    """Return an end of the link. It waits longer than nodes within a site do, and encrypts.

    It talks only to an end of the same shard. A mirror keeps its source's inode numbers.
    """
    patient = dataclasses.replace(
        rpc, connect_timeout_s=10.0, handshake_timeout_s=20.0, probe_timeout_s=20.0
    )
    return Endpoint(env, key, Identity(ROLE, 0, "", shard), patient)


def packed(answer: Message) -> Reply:
    return Reply(Packed(), [zstd.compress(encode(answer), ZSTD_LEVEL)])


def check_release(other: Release) -> None:
    if other.level != OURS.level:
        releases = " and ".join(sorted((printable(other.version[:20]), OURS.version)))
        raise Failure(Code.CONFIG, f"the sites run dfs {releases}: install one release at both")


def nonsense(what: str) -> Failure:
    return Failure(Code.BAD_MESSAGE, f"the other site has sent {what}")


class Link:
    """Asks the other site. `limit` is in bytes a second; 0: none."""

    def __init__(self, endpoint: Endpoint, nursery: trio.Nursery, peer: str, limit: int) -> None:
        self._clock, self._limit, self.peer = endpoint.env.clock, limit, peer
        self._pools = cycle([Pool(endpoint, nursery) for _ in range(CONNECTIONS)])
        self._free_at = 0.0  # monotonic: when what has arrived is within the limit
        self.received_bytes = 0

    async def ask[M: Message](
        self, message: Message, answer: type[M], *, is_limited: bool = True
    ) -> M:
        """Return the other site's answer. Raises its Failure, or that of the connection."""
        while is_limited and (wait_s := self._free_at - self._clock.monotonic()) > 0:
            await self._clock.sleep(wait_s)
        pool = next(self._pools)
        try:
            received = await pool.call(self.peer, message, timeout_s=CALL_S, silence_s=SILENCE_S)
        except Failure as failure:
            raise self._explained(failure) from None
        self.received_bytes += len(received.payload)
        if self._limit:
            begun = max(self._free_at, self._clock.monotonic())
            self._free_at = begun + len(received.payload) / self._limit
        return _unpacked(received.payload, answer)

    def _explained(self, failure: Failure) -> Failure:
        text = printable(failure.message[:TEXT_MAX])
        if failure.code is Code.UNAUTHENTICATED and failure.detail != OTHER_SHARD:
            text = f"{self.peer} has another link key, or is no `dfs mirror run`: copy the file of"
            text += " --link-key to both sites, and check --peer"
        elif failure.code in (Code.CONNECTION_LOST, Code.TIMEOUT):
            text = f"the other site does not answer: {text}"
        return Failure(failure.code, text, errno=failure.errno, detail=failure.detail)


def _unpacked[M: Message](payload: Buffer, answer: type[M]) -> M:
    decompressor = zstd.ZstdDecompressor()
    try:
        encoded = decompressor.decompress(payload, ANSWER_MAX_BYTES)
        if decompressor.eof:
            return decode_as(answer, encoded)
    except (zstd.ZstdError, Failure) as error:
        raise nonsense(f"no {answer.__name__}: {printable(str(error)[:TEXT_MAX])}") from None
    raise nonsense(f"a {answer.__name__} that is incomplete, or too long")
