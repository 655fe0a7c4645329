"""Changes the site's record for all parts of one leadership, and reports the status."""

import errno
from collections.abc import Awaitable, Callable
from typing import Any

import trio
from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.messages.mirror import MirrorStatus, Role, Site
from dfs.net.rpc import Request
from dfs.net.rpc.service import at_work
from dfs.runtime.broadcast import Broadcast
from dfs.runtime.lock import Lock
from dfs.runtime.shielding import run_shielded
from master.leases.committing import commit
from master.leases.leases import Leases
from master.shared import Shared
from master.state.erasure import records as erasures
from master.state.mirror import records
from master.state.mirror.commands import PutSite
from master.state.recovery import recovering


def status_of(shared: Shared) -> MirrorStatus:
    """Return the status as any master knows it. Only a leader knows about the link."""
    tables, meter, raft = shared.tables, shared.meter, shared.raft
    site = records.site_of(tables)
    must_compare = site.role == Role.MIRROR and site.lineage != raft.lineage
    status = MirrorStatus(site, raft.clock.now_ns(), must_compare, len(records.received(tables)))
    if not raft.is_leader():
        return status
    status = replace(status, erased=erasures.cleaning(tables).confirmed)
    return replace(status, link=meter.link, link_age_s=shared.env.clock.monotonic() - meter.link_at)


def refused(text: str) -> Failure:
    return Failure(Code.CONFIG, text)


class SiteKeeper:
    """Whoever changes the record holds `turn` from reading it until the change is committed."""

    def __init__(self, shared: Shared, leases: Leases) -> None:
        self._env, self._tables, self._leases = shared.env, shared.tables, leases
        self.turn, self.changed = Lock(), Broadcast()
        self.nursery: trio.Nursery | None = None  # of the leadership

    @property
    def site(self) -> Site:
        return records.site_of(self._tables)

    def token(self) -> int:
        """Return a random number above 0."""
        return int.from_bytes(self._env.random.token(8)) >> 2 | 1

    async def commit(self, command: object) -> Any:
        return await commit(self._leases, command)

    async def change(self, jump: int = 0, **fields: Any) -> None:
        """Commit other values of some fields. Raises Failure."""
        before = self.site
        after = replace(before, id=before.id or self.token(), **fields)
        if after != before:
            await self.commit(PutSite(before, after, jump))
            self.changed.notify_all()

    def must_be_possible(self) -> None:
        if recovering(self._tables) is not None:
            text = "mirroring waits for the end of the recovery: see `dfs meta recovered`"
            raise Failure(Code.ERRNO, text, errno=errno.EBUSY)

    async def in_turn[T](self, request: Request, work: Callable[[], Awaitable[T]]) -> T:
        """Do a request's work with the turn. Once it has begun it goes on without the caller."""
        self.must_be_possible()
        if self.nursery is None:
            raise Failure(Code.UNAVAILABLE, f"{self._env.name} has only just begun to lead")
        nursery = self.nursery

        async def run() -> T:
            try:
                records.must_be_whole(self._tables)  # an earlier leader has begun a landing
                return await work()
            finally:
                self.turn.release()

        async def wait() -> T:
            await self.turn.acquire()
            try:
                self._leases.check_leading()
            except Failure:
                self.turn.release()
                raise
            return await run_shielded(nursery, run)

        return await at_work(self._env.clock, request, wait())
