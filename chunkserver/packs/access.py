"""Reads and writes the bodies of packs, wherever they are: replicated, coded, or in a bucket.

A read asks the piece that has the range. If that fails, or is silent for `HASTY_S`, the range is
decoded from k others. Servers that were silent are passed over for a while, and asked patiently
only if the others do not suffice. Damage is decoded block by block, so it may be scattered over
more than m pieces. If the caller's check rejects the bytes, every copy or piece is left out in
turn.

Errors: CORRUPT if too much is damaged or missing; UNAVAILABLE if servers may come back.
"""

import logging
import operator
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial

import xxhash
from msgspec.structs import replace

from chunkserver.packs.storage import LABEL, PackStorage
from dfs.config import Chunkserver
from dfs.errors import Code, Failure
from dfs.layout import block_pieces
from dfs.messages.metadata import Replica
from dfs.messages.packs import Place, ReadBody, WriteBody
from dfs.net.rpc import Pool
from dfs.rules.chunk import bodies, codes
from dfs.rules.chunk.checksums import checksum, piece_checksums
from dfs.runtime import Buffer, Env
from dfs.tasks.parallel import for_each

log = logging.getLogger(__name__)


HASTY_S = 0.25
SUSPECT_S = 5.0  # for so long a server that was silent is passed over
STEP_BYTES = 1 << 20  # of each piece, for work on whole bodies
END_BYTES = 64 << 10  # of a body, in which its index mostly is


class BodyAccess:
    """`pool` must not carry chain writes: a hasty read replaces a silent connection."""

    def __init__(self, env: Env, config: Chunkserver, pool: Pool, storage: PackStorage) -> None:
        self._env, self._limits, self._pool, self._storage = env, config.limits, pool, storage
        self._most_bytes = min(2 * STEP_BYTES, config.rpc.max_payload_bytes)
        self._server = config.id
        self._suspects: dict[str, float] = {}  # address -> until when
        self.decoded_bytes = 0

    # -- reading

    async def read[T](self, place: Place, start: int, stop: int, check: Callable[[Buffer], T]) -> T:
        """Return what `check` makes of a range of the body. It raises CORRUPT for wrong bytes."""
        try:
            return await self._read(place, start, stop, check)
        except Failure as failure:
            if place.body.bucket or not failure.retryable:
                self._storage.note_failed_read(place.body.pack)
            raise

    async def _read[T](
        self, place: Place, start: int, stop: int, check: Callable[[Buffer], T]
    ) -> T:
        body = place.body
        if body.bucket:
            return check(await self._from_bucket(place, start, stop))
        if not body.m:
            return await self._from_copies(place, start, stop, check)
        return await self.checked(place, partial(self._from_pieces, place, start, stop), check)

    async def checked[T](
        self,
        place: Place,
        read: Callable[[int | None], Awaitable[Buffer]],
        check: Callable[[Buffer], T],
    ) -> T:
        """Read and check. If the check fails, `read` gets each piece in turn to do without."""
        data = await read(None)
        try:
            return check(data)
        except Failure as failure:
            wrong = failure
        for without in range(len(place.replicas)):
            with suppress(Failure):
                found = check(await read(without))
                text = "%s: piece %d of pack %x has valid checksums and wrong bytes"
                log.error(text, self._env.name, without, place.body.pack)
                return found
        raise wrong

    async def index(self, place: Place) -> bodies.Index:
        """Read the body's index."""
        length, pack = place.body.length_bytes, place.body.pack

        def parse(end: Buffer) -> bodies.Index | int:
            needed = bodies.index_bytes(end)
            return needed if len(end) < needed <= length else bodies.Index(pack, end)

        found = await self.read(place, max(0, length - END_BYTES), length, parse)
        if isinstance(found, int):
            return await self.read(place, length - found, length, partial(bodies.Index, pack))
        return found

    async def _from_bucket(self, place: Place, start: int, stop: int) -> bytes:
        bucket, name = place.body.bucket, self._storage.object_name(place.body.number)
        self._storage.must_not_be_lost(bucket)
        try:
            data = await self._storage.get(bucket, name, start, stop - start)
        except Failure as failure:
            if failure.retryable:
                raise
            raise Failure(Code.DISK, failure.message) from None
        if len(data) < stop - start:
            raise Failure(Code.CORRUPT, f"bucket {bucket}: its object {name} is too short")
        return data

    async def _from_copies[T](
        self, place: Place, start: int, stop: int, check: Callable[[Buffer], T]
    ) -> T:
        failures: list[Failure] = []
        replicas = sorted(
            place.replicas[0], key=lambda one: (self._is_suspect(one), one.server != self._server)
        )
        for is_patient in (False, True):
            for replica in replicas:
                try:
                    read = self.fetch(replica, place.body.handles[0], start, stop, is_patient)
                    return check(await read)
                except Failure as failure:
                    failures.append(failure)
            if not any(failure.code is Code.TIMEOUT for failure in failures):
                break
        raise _unreadable(place, failures, len(replicas) - 1)

    async def _from_pieces(
        self, place: Place, start: int, stop: int, without: int | None
    ) -> Buffer:
        size, parts = place.body.piece_bytes, []
        for number in range(start // size, -(-stop // size)):
            within = max(0, start - number * size), min(size, stop - number * size)
            parts.append(await self.piece(place, number, *within, without))
        return parts[0] if len(parts) == 1 else b"".join(parts)

    async def piece(
        self, place: Place, wanted: int, start: int, stop: int, without: int | None = None
    ) -> Buffer:
        """Return a range of one piece of a coded body."""
        k, m, failures = place.body.k, place.body.m, list[Failure]()
        others = [number for number in range(k + m) if number not in (wanted, without)]
        for is_patient in (False, True):
            failures.clear()
            gather = partial(self._gather, place, start, stop, is_patient, failures)
            if wanted != without and (own := await gather([wanted], 1)):
                return own[wanted]
            if len(known := await gather(others, k)) == k:
                self.decoded_bytes += stop - start
                return codes.rebuild(k, m, known, wanted)
            if not any(failure.retryable for failure in failures):
                break
        blocks = [(at, at + length) for at, length in block_pieces(start, stop - start)]
        if len(blocks) > 1 and any(failure.code is Code.CORRUPT for failure in failures):
            return b"".join([await self.piece(place, wanted, *one, without) for one in blocks])
        raise _unreadable(place, failures, m)

    async def _gather(
        self,
        place: Place,
        start: int,
        stop: int,
        is_patient: bool,
        failures: list[Failure],
        numbers: Sequence[int],
        count: int,
    ) -> dict[int, Buffer]:
        """Read the range of up to `count` of these pieces, at the same time."""
        found, left = dict[int, Buffer](), iter(numbers)

        async def fetch_one() -> None:
            for number in left:
                for replica in place.replicas[number]:
                    try:
                        if not is_patient and self._is_suspect(replica):
                            raise Failure(Code.TIMEOUT, f"{replica.address} was silent just now")
                        handle = place.body.handles[number]
                        found[number] = await self.fetch(replica, handle, start, stop, is_patient)
                        return
                    except Failure as failure:
                        failures.append(failure)

        await together([fetch_one] * count)
        return found

    async def fetch(
        self, replica: Replica, handle: int, start: int, stop: int, is_patient: bool = True
    ) -> memoryview:
        """Read a range from one server."""
        view, limits = memoryview(bytearray(stop - start)), self._limits
        for at in range(0, len(view), self._most_bytes):
            part = view[at : at + self._most_bytes]
            try:
                received = await self._pool.call(
                    replica.address,
                    ReadBody(handle, start + at, len(part)),
                    timeout_s=limits.pack_timeout_s,
                    silence_s=limits.downstream_timeout_s if is_patient else HASTY_S,
                    into=part,
                )
            except Failure as failure:
                if failure.retryable:
                    self._suspects[replica.address] = self._env.clock.monotonic() + SUSPECT_S
                raise
            if len(received.payload) != len(part):
                raise Failure(Code.CORRUPT, f"{handle:x} is too short on {replica.address}")
        self._suspects.pop(replica.address, None)
        return view

    def _is_suspect(self, replica: Replica) -> bool:
        return self._suspects.get(replica.address, 0.0) > self._env.clock.monotonic()

    # -- writing

    async def write(self, place: Place, data: bytearray) -> Place:
        """Store a new body durably, without its labels. Returns the place with its digests."""
        body = place.body
        if body.bucket:
            name = self._storage.object_name(body.number)
            await self._storage.bucket(body.bucket).put(name, data)
            return replace(place, body=replace(body, digests=(checksum(data),)))
        size, hashes = body.piece_bytes, [xxhash.xxh3_64() for _ in body.handles]
        data += bytes(body.k * size - len(data))
        pieces = [memoryview(data)[at : at + size] for at in range(0, len(data), size)]
        for at in range(0, size, STEP_BYTES):
            parts: list[Buffer] = [piece[at : at + STEP_BYTES] for piece in pieces]
            parts += codes.parity(parts, body.m) if body.m else ()
            for digest, part in zip(hashes, parts, strict=True):
                digest.update(part)
            await self._append_all(place, at, parts, sync=at + STEP_BYTES >= size)
        return replace(place, body=replace(body, digests=tuple(h.intdigest() for h in hashes)))

    async def seal(self, place: Place) -> None:
        """Write the labels of a body that has been read back."""
        body = place.body
        if body.bucket:
            name = self._storage.object_name(body.number) + LABEL
            await self._storage.bucket(body.bucket).put(name, bodies.label(body, 0))
        else:
            labels = [bodies.label(body, number) for number in range(len(body.handles))]
            await self._append_all(place, body.piece_bytes, labels, sync=True)

    async def _append_all(
        self, place: Place, offset: int, parts: Sequence[Buffer], *, sync: bool
    ) -> None:
        await together(
            partial(self.append, replica.address, handle, offset, part, sync=sync)
            for handle, replicas, part in zip(
                place.body.handles, place.replicas, parts, strict=True
            )
            for replica in replicas
        )

    async def append(
        self, address: str, handle: int, offset: int, data: Buffer, *, sync: bool
    ) -> None:
        """Write to the end of a new body or piece on one server."""
        message = WriteBody(handle, offset, piece_checksums(data, offset), sync)
        await self._pool.call(
            address,
            message,
            (data,),
            timeout_s=self._limits.pack_timeout_s,
            silence_s=self._limits.pack_timeout_s,
        )


async def together(calls: Iterable[Callable[[], Awaitable[None]]]) -> None:
    """Make the calls at the same time. Raises the first Failure."""
    first, *others = calls
    if others:
        await for_each((first, *others), operator.call)
    else:
        await first()


def _unreadable(place: Place, failures: Sequence[Failure], spare: int) -> Failure:
    """Return the error of a read that could have done without `spare` of the servers."""
    lasting = [failure for failure in failures if not failure.retryable]
    is_hopeless = len(lasting) > spare or len(lasting) == len(failures)
    why = failures[-1].message if failures else "it has no servers"
    text = f"pack {place.body.pack:x} cannot be read: {why}"
    return Failure(Code.CORRUPT if is_hopeless else Code.UNAVAILABLE, text)
