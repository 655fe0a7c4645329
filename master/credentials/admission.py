"""Admits limited connections to a master, whether it leads or not.

A request reaches its handler only if its credential is active, its role allows it, and the sessions
that it names are the credential's own. `master.access` then checks what a volume's request names.
Answers get their tokens on the way back.
"""

import re
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from msgspec.structs import replace

from dfs.caches.lru import LruCache
from dfs.errors import Code, Failure, printable
from dfs.messages import roles
from dfs.messages.audit import RecordEvents
from dfs.messages.cluster import GetMasters
from dfs.messages.credentials import Credential, CredentialRecord, Role
from dfs.messages.metadata import (
    CloseInode,
    OpenSession,
    RegisterOpens,
    Submit,
    SubmitDone,
)
from dfs.messages.rows import GetRows, ReturnLeases
from dfs.messages.sessions import DropSession
from dfs.net.rpc import Handler, Request
from dfs.net.rpc.throttle import Throttle
from master.credentials.tokens import TokenIssuer
from master.shared import Shared
from master.state import queries
from master.state.sessions import CLIENT_MAX_CHARACTERS
from master.state.volumes import credentials

CATCH_UP_S = 0.3  # for which a follower waits for a credential that may be new
SESSIONS_PER_CONNECTION = 2  # the session of a killed client stays until it expires
_VERSION = re.compile(r"[!-~]{1,64}")  # a long one would break `dfs session list`
INODES_PER_REQUEST = 16  # a look-up of so many more counts as another request
SESSION_FIELDS = ("session", "predecessor")
# For each session, apart from the credential's limit and far above what a client needs.
HEARTBEATS_PER_S = 20
HEARTBEAT_BURST_S = 30.0
REPORT_BYTES = 64 << 10  # so much of a report of leases counts as another one
HEARTBEAT_THROTTLES_MAX = 16_384
# These are cheap or release something, and rely on their order.
_NEVER_THROTTLED = frozenset({ReturnLeases, CloseInode, GetMasters})


class MasterAdmission:
    """A `dfs.net.rpc.admission.Admission` that reads this master's state."""

    def __init__(self, shared: Shared) -> None:
        self._shared = shared
        self._tables = shared.tables
        self._clock = shared.env.clock
        self._throttles = LruCache[int, Throttle](most_entries=credentials.RECORDS_MAX)
        # By credential, session, and whether they report leases.
        self._heartbeats = LruCache[tuple[int, int, bool], Throttle](
            most_entries=HEARTBEAT_THROTTLES_MAX
        )
        self._opening = Counter[int]()  # sessions that are not committed yet, by credential

    async def find(self, name: str) -> CredentialRecord | None:
        record = credentials.find(self._tables, name)
        if (record is not None and record.is_active) or self._shared.raft.may_read():
            return record
        await self._clock.sleep(CATCH_UP_S)
        return credentials.find(self._tables, name)

    def answer(self, handler: Handler, request: Request) -> Any:
        credential = request.connection.credential
        assert credential is not None
        try:
            record = credentials.must_be_active(self._tables, credential)
        except Failure:
            request.connection.close()  # the next handshake gives the reason
            raise
        message = request.message
        roles.check_allowed(credential, type(message))
        is_free = not record.limits.requests_per_s or type(message) in _NEVER_THROTTLED
        if is_free or record.is_draining(self._shared.raft.clock.now_ns()):
            return self._answer_now(record, handler, request)
        handle = partial(self._answer_delayed, record, handler, request)
        if isinstance(message, RegisterOpens):
            return self._limit_heartbeat(credential, request, handle)
        return self._throttle_of(record).run(request, _cost(message), handle)

    def _limit_heartbeat(
        self, credential: Credential, request: Request, handle: Callable[[], Any]
    ) -> Any:
        """Neither other requests nor large reports may use up what keeps a session alive."""
        message: RegisterOpens = request.message
        sender = credential.number, message.session, bool(message.introduces)
        throttle = self._heartbeats.get(sender)
        if throttle is None:
            throttle = Throttle(self._clock)
            throttle.rate = HEARTBEATS_PER_S
            self._heartbeats.put(sender, throttle)
        cost = 1 + len(request.payload) // REPORT_BYTES
        return throttle.run_or_refuse(request, cost, handle, burst_s=HEARTBEAT_BURST_S)

    def _throttle_of(self, record: CredentialRecord) -> Throttle:
        throttle = self._throttles.get(record.credential.number)
        if throttle is None:
            throttle = Throttle(self._clock)
            self._throttles.put(record.credential.number, throttle)
        throttle.rate = record.limits.requests_per_s
        return throttle

    def _answer_delayed(self, record: CredentialRecord, handler: Handler, request: Request) -> Any:
        record = credentials.must_be_active(self._tables, record.credential)
        return self._answer_now(record, handler, request)

    def _answer_now(self, record: CredentialRecord, handler: Handler, request: Request) -> Any:
        credential = record.credential
        message = request.message
        if not isinstance(message, DropSession):
            self._check_sessions(credential, message)
        if isinstance(message, OpenSession | RegisterOpens) and not _VERSION.fullmatch(
            message.release.version
        ):
            raise Failure(Code.BAD_MESSAGE, "the client's release is malformed")
        if isinstance(message, OpenSession):
            client = printable(message.client[:CLIENT_MAX_CHARACTERS])  # it goes into the log
            request.message = replace(message, client=client)
            return self._open_session(record, handler, request)
        if isinstance(message, RegisterOpens):
            holds_something = message.inodes or message.locks or request.payload
            if holds_something and credential.role is not Role.VOLUME:
                raise roles.insufficient(credential, RegisterOpens)
            return _then(handler(request), partial(replace, limits=record.limits))
        if isinstance(message, RecordEvents):
            request.message = _attributed(credential, message)
        issuer = TokenIssuer(self._shared, credential)
        return _then(handler(request), partial(issuer.add_tokens, message))

    def _check_sessions(self, credential: Credential, message: object) -> None:
        """Refuse the sessions of others. Handlers deal with those that have ended."""
        for field in SESSION_FIELDS:
            session = getattr(message, field, 0)
            if not session or credentials.of_session(self._tables, session) == credential:
                continue
            if queries.session(self._tables, session) is not None:
                raise Failure(Code.NO_SESSION, f"session {session:#x} is not known or has expired")

    async def _open_session(
        self, record: CredentialRecord, handler: Handler, request: Request
    ) -> Any:
        credential = record.credential
        count = self._opening[credential.number]
        count += credentials.count_sessions(self._tables, credential)
        if count >= SESSIONS_PER_CONNECTION * record.limits.connections:
            text = f"the credential {credential.name!r} has {count} sessions already"
            raise Failure(Code.OVERLOADED, f"{text}: see `dfs credential limit --connections`")
        self._opening[credential.number] += 1
        try:
            return await handler(request)
        finally:
            self._opening -= Counter((credential.number,))


def _cost(message: object) -> int:
    """Return as how many requests a message counts."""
    if isinstance(message, Submit | SubmitDone):
        return max(1, len(message.operations))
    if isinstance(message, GetRows):
        return 1 + len(message.wanted) // INODES_PER_REQUEST
    return 1


def _attributed(credential: Credential, message: RecordEvents) -> RecordEvents:
    """An operator adds only its own commands to the audit trail, under its credential's name."""
    if [event.action for event in message.events] != ["command"]:
        raise roles.insufficient(credential, RecordEvents)
    return replace(message, via=f"credential {credential.name}, {message.via}")


def _then(result: Any, finish: Callable[[Any], Any]) -> Any:
    """Apply `finish` to a handler's answer, in the step in which that is ready."""
    return _after(result, finish) if hasattr(result, "__await__") else finish(result)


async def _after(work: Awaitable[Any], finish: Callable[[Any], Any]) -> Any:
    return finish(await work)
