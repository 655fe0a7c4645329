"""Repairs findings: metadata with commands in the log, replicas with the leader's own repair.

No data is lost. A bad replica is reported to the leader again, as its server would do it, and the
leader settles or copies it. An unwanted replica is checked once more and recorded for deletion. It
is deleted after the usual grace period.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from typing import Any

from dfs.errors import Failure
from dfs.layout import ROOT_INODE
from dfs.messages.chunks import ReplicaState
from dfs.messages.cluster import ReplicaReport, ReportReplicas
from dfs.messages.common import Refused
from dfs.namespace.records import key2, key_number
from dfs.namespace.tables import ROW_TABLES
from master import tables as names
from master.check.audit import Audit
from master.check.findings import Discard, Found, Kind, Remedy, ResyncChunk, put
from master.leases.leases import Leases
from master.state import records
from master.state.commands import AdjustInode, AttachInode, MendRecords

log = logging.getLogger(__name__)

Tell = Callable[[object], Any]  # passes a message to one of this leader's own handlers


class FindingRepair:
    """Repairs findings of one audit. `tell` calls the handlers of chunkservers' reports."""

    def __init__(self, leases: Leases, audit: Audit, tell: Tell) -> None:
        self._leases, self._audit, self._tell = leases, audit, tell

    async def run(self, numbers: Sequence[int]) -> None:
        """Repair these findings one after another. A failure becomes a new finding."""
        audit = self._audit
        audit.phase, audit.done, audit.total = "mending", 0, len(numbers)
        for number in numbers:
            mend = audit.ledger.remedy_of(number)
            problem = "" if mend is None else await self._mend(mend)
            if problem:
                text = f"finding {number} was not mended: {problem}"
                log.info("fsck: %s", text)
                audit.ledger.add(Found(Kind.NOT_REPAIRED, text))
                audit.ledger.publish()
            audit.done += 1
            audit.tell()
        audit.finished = True
        audit.tell()

    async def _mend(self, mend: Remedy) -> str:
        """Do one repair. Returns why it was impossible, or ""."""
        if self._audit.recovering():
            return "the cluster recovers; `dfs meta recovered` ends that"
        try:
            match mend:
                case ResyncChunk():
                    return await self._settle(mend)
                case Discard():
                    return await self._discard(mend)
                case _:
                    return await self._commit(mend)
        except Failure as error:
            return error.message

    async def _commit(self, command: object) -> str:
        """Commit a repair once no client caches the rows that it changes."""
        await self._leases.until_told()
        inodes = _inodes(command, self._leases.lost_and_found())
        self._leases.occupy(inodes)
        try:
            await self._leases.clear(inodes)
            answer = await self._leases.submit(command, inodes).wait()
        finally:
            self._leases.release(inodes)
        return answer.message if isinstance(answer, Refused) else ""

    async def _settle(self, mend: ResyncChunk) -> str:
        found, row = await self._audit.look_at(mend.handle)
        why = [f.kind for f in found if f.server == mend.server and isinstance(f.mend, ResyncChunk)]
        if not why:
            return ""  # it was repaired meanwhile
        replica = row.listed.get(mend.server)
        report = ReplicaReport(mend.handle, 0, 0)
        if replica is not None and (replica.digest or not row.verified):
            # A differing replica counts as settled. It must not become the source for the others.
            differs = Kind.DIFFERING_REPLICA in why
            report = ReplicaReport(
                mend.handle,
                replica.version,
                replica.length_bytes,
                ReplicaState.LOST if differs else replica.state,
                bool(replica.damaged_blocks),
            )
        # `last=False`: the server may be sending its full report just now, which must not end here.
        await self._told(ReportReplicas(mend.server, (report,), last=False))
        return ""

    async def _told(self, message: object) -> None:
        answer = self._tell(message)
        if hasattr(answer, "__await__"):
            await answer

    async def _discard(self, mend: Discard) -> str:
        found, _ = await self._audit.look_at(mend.handle)
        if not any(f.mend == mend for f in found):
            return ""
        due = records.encode_deletion(self._audit.now_ns())
        change = put(names.DELETIONS, key2(mend.server, mend.handle), None, due)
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
