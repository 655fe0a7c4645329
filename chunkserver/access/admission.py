"""Admits limited connections to a chunkserver, for as long as the leader confirms them.

A chunkserver stores no credentials. It asks the leader for one during a handshake, and then every
second while it has connections with it. Each answer is a lease for `ADMISSION_S`, counted from the
question. So a revocation takes effect in that time, also on a server that is cut off or restarted.

The answers also bring the snapshot frontier. A server that was away may have missed `SyncFrozen`,
so answers from before its return do not count for new connections. The fence closes the old ones.
"""

import logging
import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, NoReturn

import trio

from chunkserver.access.ended_writes import EndedWrites
from chunkserver.access.token_checks import CHANGES, TokenChecker
from chunkserver.packs.reader import Ask
from chunkserver.writes.fence import Fence
from dfs.config.key_file import CREDENTIAL_NAME
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages import roles
from dfs.messages.batched_reads import ReadChunks
from dfs.messages.chunks import CheckBlocks, ClearBlocks, Clearing, InspectReplica, ReadChunk
from dfs.messages.credentials import (
    ADMISSION_S,
    ALLOCATED_PER_BYTE,
    Admissions,
    Admitted,
    Credential,
    CredentialRecord,
    GetAdmissions,
    Role,
)
from dfs.messages.health import STUCK_S
from dfs.net.rpc import Endpoint, Handler, Request
from dfs.net.rpc.admission import UNCONFIRMED, limited_connections, refused
from dfs.net.rpc.throttle import Throttle
from dfs.rules.chunk import tokens

log = logging.getLogger(__name__)

RENEW_S = 1.0
RETRY_S = 0.25
REQUEST_MIN_BYTES = 16 << 10  # what a smaller request counts against a limit


@dataclass(slots=True)
class _Lease:
    """An active credential. `asked_at` is boottime."""

    record: CredentialRecord
    checker: TokenChecker
    throttle: Throttle
    asked_at: float = -math.inf
    reported_bytes: int = 0


class ChunkserverAdmission:
    """A `dfs.net.rpc.admission.Admission` that asks the leader."""

    def __init__(self, endpoint: Endpoint, fence: Fence, ask: Ask) -> None:
        self._endpoint = endpoint
        self._clock = endpoint.env.clock
        self._fence = fence
        self._ask = ask
        self._leases: dict[str, _Lease] = {}
        self._has_leases = trio.Event()
        self._founding = 0
        self._frontier = 0
        self.is_stuck: Callable[[Request], bool] = lambda _: False  # at a hung disk
        self._changes: dict[trio.Event, Request] = {}  # in progress; each is set at its end
        self._started_at = self._clock.boottime()
        self.ended_writes = EndedWrites()
        self.on_renewed: Callable[[], None] = lambda: None  # any lease may have changed

    # -- leases

    async def find(self, name: str) -> CredentialRecord | None:
        if not CREDENTIAL_NAME.fullmatch(name):
            return None
        lease = self._leases.get(name)
        if lease and lease.asked_at <= self._fence.returned_at():
            lease = None
        if lease and self._clock.boottime() < lease.asked_at + 2 * RENEW_S:
            return lease.record
        try:
            admitted = await self._renew({name: 0})
        except Failure as failure:
            if lease and self._is_valid(lease):  # during a failover
                return lease.record
            raise refused(name, UNCONFIRMED) from failure
        return admitted[0].record if admitted else None

    async def run(self) -> None:
        """Renew the leases of connected credentials, until cancelled."""
        delay_s = RENEW_S
        while True:
            if not self._leases:
                self._has_leases = trio.Event()
                await self._has_leases.wait()
            await self._clock.sleep(delay_s)
            try:
                if used := self._use_since_report():
                    await self._renew(used)
                delay_s = RENEW_S
            except Failure as failure:
                log.debug("credentials are not confirmed: %s", failure.message)
                delay_s = RETRY_S

    def _use_since_report(self) -> dict[str, int]:
        """Return the bytes of each connected credential, and drop the others' expired leases."""
        connected = {credential.name for _, credential in limited_connections(self._endpoint)}
        used = {}
        for name, lease in list(self._leases.items()):
            if name in connected:
                used[name] = lease.throttle.charged - lease.reported_bytes
                lease.reported_bytes = lease.throttle.charged
            elif not self._is_valid(lease):
                del self._leases[name]
        return used

    async def _renew(self, used: dict[str, int]) -> tuple[Admitted, ...]:
        asked_at = self._clock.boottime()
        answer: Admissions = await self._ask(GetAdmissions(self._endpoint.identity.id, used))
        if self._founding not in (0, answer.founding):  # a recovery may lower the frontier
            self._frontier = 0
            self._leases.clear()
        self._founding = answer.founding
        self._frontier = max(self._frontier, answer.frontier)
        present_s = self._clock.boottime() - max(self._started_at, self._fence.returned_at())
        self.ended_writes.present_since_s = int(answer.now_ns / 10**9 - present_s)
        by_name = {one.record.credential.name: one for one in answer.admitted}
        for name in used:
            if name in by_name and by_name[name].record.is_active:
                self._extend(by_name[name], asked_at, answer.now_ns)
            else:
                self._leases.pop(name, None)
        self.on_renewed()
        for connection, credential in limited_connections(self._endpoint):
            if self._lease_of(credential) is None:
                connection.close()
        return answer.admitted

    def _extend(self, admitted: Admitted, asked_at: float, now_ns: int) -> None:
        credential = admitted.record.credential
        lease = self._lease_of(credential)
        if lease is None:
            checker = TokenChecker(self._endpoint.identity.address, ended=self.ended_writes)
            lease = _Lease(admitted.record, checker, Throttle(self._clock))
            self._leases[credential.name] = lease
            self._has_leases.set()
        lease.record = admitted.record
        lease.asked_at = max(lease.asked_at, asked_at)
        lease.throttle.rate = admitted.bytes_per_s
        lease.checker.now_ns = now_ns
        cluster_keys = self._endpoint.keyring.keys
        lease.checker.keys = tuple(
            tokens.key_for(key, self._founding, credential.number) for key in cluster_keys
        )

    def _lease_of(self, credential: Credential) -> _Lease | None:
        lease = self._leases.get(credential.name)
        return lease if lease and lease.record.credential.number == credential.number else None

    def _is_valid(self, lease: _Lease) -> bool:
        return self._clock.boottime() < lease.asked_at + ADMISSION_S

    def unthrottled_lease(self, credential: Credential) -> tuple[float, tuple[bytes, ...]]:
        """Return until when (boottime) requests need nothing but a token, and the tokens' keys."""
        lease = self._lease_of(credential)
        if lease is None or lease.throttle.rate:
            return -math.inf, ()
        return lease.asked_at + ADMISSION_S, lease.checker.keys

    # -- requests

    def answer(self, handler: Handler, request: Request) -> Any:
        lease = self._valid_lease(request)
        credential = lease.record.credential
        roles.check_allowed(credential, type(request.message))
        if credential.role is not Role.VOLUME:
            return handler(request)
        if isinstance(request.message, InspectReplica):
            return _answer_probe(credential, handler, request)
        if not lease.throttle.rate:
            return self._answer_checked(lease, handler, request)
        handle = partial(self._answer_delayed, handler, request)
        return lease.throttle.run(request, _cost_bytes(request), handle)

    def _valid_lease(self, request: Request) -> _Lease:
        credential = request.connection.credential
        assert credential is not None
        lease = self._lease_of(credential)
        if lease is None:
            request.connection.close()  # the next handshake finds out whether it is revoked
        if lease is None or not self._is_valid(lease):
            raise refused(credential.name, UNCONFIRMED)
        return lease

    def _answer_delayed(self, handler: Handler, request: Request) -> Any:
        return self._answer_checked(self._valid_lease(request), handler, request)

    def _answer_checked(self, lease: _Lease, handler: Handler, request: Request) -> Any:
        lease.checker.check(request.message, self._frontier)
        result = handler(request)
        if isinstance(request.message, CHANGES) and hasattr(result, "__await__"):
            ended = trio.Event()
            self._changes[ended] = request
            return self._tracked(result, ended)
        return result

    async def _tracked(self, change: Awaitable[Any], ended: trio.Event) -> Any:
        try:
            return await change
        finally:
            del self._changes[ended]
            ended.set()

    async def freezing(self, sync_frozen: Handler, request: Request) -> Any:
        """Handle `SyncFrozen` once no limited client can change a frozen chunk any more."""
        self._frontier = max(self._frontier, request.message.frontier)
        for ended, change in list(self._changes.items()):
            while not (ended.is_set() or self.is_stuck(change)):
                await self._clock.wait(ended, STUCK_S)
            request.is_at_work()
        return await sync_frozen(request)


async def _answer_probe(credential: Credential, inspect: Handler, request: Request) -> NoReturn:
    """A probe has no token. It learns only whether the disk hangs."""
    try:
        await inspect(request)
    except Failure as failure:
        if failure.code is Code.TIMEOUT:
            raise
    raise roles.insufficient(credential, InspectReplica)


def _cost_bytes(request: Request) -> int:
    message = request.message
    count = len(request.payload)
    if isinstance(message, ReadChunk | CheckBlocks):
        count = message.length_bytes
    elif isinstance(message, ReadChunks):
        count = sum(max(read.length_bytes, REQUEST_MIN_BYTES) for read in message.reads)
    elif isinstance(message, ClearBlocks) and message.clearing != Clearing.HOLE:
        count += message.count * BLOCK_BYTES // ALLOCATED_PER_BYTE
    return min(max(count, REQUEST_MIN_BYTES), CHUNK_BYTES)
