"""Repairs findings: metadata with commands in the log, replicas with the leader's own repair.

No data is lost. A bad replica is reported to the leader again, as its server would do it, and the
leader resyncs or copies it. An unwanted replica is checked once more and recorded for deletion. It
is deleted after the usual grace period.
"""

import logging
from collections.abc import Callable, Sequence
from typing import Any

from dfs.errors import Failure
from dfs.layout import ROOT_INODE
from dfs.messages.chunks import ReplicaState
from dfs.messages.cluster import ReplicaReport, ReportReplicas
from dfs.messages.common import Refused
from dfs.messages.packs import Body
from dfs.rules.namespace.records import key2, key_number
from dfs.rules.namespace.tables import ROW_TABLES
from master import tables as names
from master.check.audit import Audit
from master.leases.leases import Leases
from master.scanning.findings import (
    Discard,
    Found,
    Kind,
    Rebuild,
    Remedy,
    ResyncChunk,
    Rewrite,
    put,
)
from master.state import records
from master.state.commands import AdjustInode, AttachInode, MendRecords

log = logging.getLogger(__name__)

Dispatch = Callable[[object], Any]  # passes a message to one of this leader's own handlers


class FindingRepair:
    """Repairs findings of one audit. `dispatch` calls the handlers of chunkservers' reports."""

    def __init__(
        self,
        leases: Leases,
        audit: Audit,
        dispatch: Dispatch,
        rewrite: Callable[[Body], None] = lambda _: None,
    ) -> None:
        self._rewrite = rewrite
        self._leases, self._audit, self._dispatch = leases, audit, dispatch

    async def run(self, numbers: Sequence[int]) -> None:
        """Repair these findings one after another. A failure becomes a new finding."""
        audit = self._audit
        audit.phase, audit.done, audit.total = "mending", 0, len(numbers)
        for number in numbers:
            remedy = audit.collector.remedy_of(number)
            problem = "" if remedy is None else await self._repair(remedy)
            if problem:
                text = f"finding {number} was not repaired: {problem}"
                log.info("fsck: %s", text)
                audit.collector.add(Found(Kind.NOT_REPAIRED, text))
                audit.collector.publish()
            audit.done += 1
            audit.notify()
        audit.finished = True
        audit.notify()

    async def _repair(self, remedy: Remedy) -> str:
        """Do one repair. Returns why it was impossible, or ""."""
        if self._audit.recovering():
            return "the cluster recovers; `dfs meta recovered` ends that"
        try:
            match remedy:
                case ResyncChunk():
                    return await self._resync(remedy)
                case Rebuild():
                    return await self._rebuild(remedy)
                case Rewrite():
                    self._rewrite(remedy.body)
                    return ""
                case Discard():
                    return await self._discard(remedy)
                case _:
                    return await self._commit(remedy)
        except Failure as error:
            return error.message

    async def _commit(self, command: object) -> str:
        """Commit a repair once no client caches the rows that it changes."""
        await self._leases.until_reported()
        inodes = _inodes(command, self._leases.lost_and_found())
        self._leases.occupy(inodes)
        try:
            await self._leases.clear(inodes)
            self._leases.hand_overs.repairs += 1
            answer = await self._leases.submit(command, inodes).wait()
        finally:
            self._leases.release(inodes)
        await self._leases.announce_sizes(inodes)
        return answer.message if isinstance(answer, Refused) else ""

    async def _resync(self, remedy: ResyncChunk) -> str:
        found, row = await self._audit.look_at(remedy.handle)
        why = [
            f.kind for f in found if f.server == remedy.server and isinstance(f.remedy, ResyncChunk)
        ]
        if not why:
            return ""  # it was repaired meanwhile
        replica = row.listed.get(remedy.server)
        report = ReplicaReport(remedy.handle, 0, 0)
        if replica is not None and (replica.digest or not row.verified):
            # A differing replica counts as in sync. It must not become the source for the others.
            differs = Kind.DIFFERING_REPLICA in why
            report = ReplicaReport(
                remedy.handle,
                replica.version,
                replica.length_bytes,
                ReplicaState.LOST if differs else replica.state,
                bool(replica.damaged_blocks),
            )
        # `last=False`: the server may be sending its full report just now, which must not end here.
        await self._send(ReportReplicas(remedy.server, (report,), last=False))
        return ""

    async def _rebuild(self, remedy: Rebuild) -> str:
        _, row = await self._audit.look_at(remedy.handle)
        if row.chunk is not None and (replica := row.listed.get(remedy.server)):
            report = ReplicaReport(
                handle=remedy.handle,
                version=replica.version,
                length_bytes=replica.length_bytes,
                damaged=True,
            )
            await self._send(ReportReplicas(remedy.server, (report,), last=False))
        return ""

    async def _send(self, message: object) -> None:
        answer = self._dispatch(message)
        if hasattr(answer, "__await__"):
            await answer

    async def _discard(self, remedy: Discard) -> str:
        found, _ = await self._audit.look_at(remedy.handle)
        if not any(f.remedy == remedy for f in found):
            return ""
        expected = records.encode_deletion(self._audit.now_ns())
        change = put(names.DELETIONS, key2(remedy.server, remedy.handle), None, expected)
        return await self._commit(MendRecords((change,)))


def _inodes(command: object, lost_and_found: int) -> tuple[int, ...]:
    """Return the inodes whose rows the command may change, each once."""
    found: list[int] = []
    if isinstance(command, AdjustInode | AttachInode):
        found = [command.inode]
    if isinstance(command, AttachInode):
        found += [ROOT_INODE, lost_and_found]
    if isinstance(command, MendRecords):
        found = [key_number(c.key) for c in command.changes if c.table in ROW_TABLES]
        found += [adjust.inode for adjust in command.adjust]
    return tuple(dict.fromkeys(found))
