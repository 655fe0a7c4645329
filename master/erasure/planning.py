"""Plans an erasure: its selection, the gateways' records about it, and what it keeps.

A dry run and each round of the removal use the same plan. A source tells its mirror what it has
taken by the document `erasures/ID`: a `Handover` as JSON, with the magic `dfs-erasure` and the
version 1. It has only numbers, and goes once the mirror has confirmed.
"""

import hashlib
import re
import stat
from collections import Counter
from collections.abc import AsyncIterator, Collection, Container, Iterable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from itertools import islice
from typing import Annotated

import msgspec

from dfs.errors import Code, Failure, quoted, unknown_format
from dfs.files.documents import Documents
from dfs.messages.erasure import (
    LISTED_MAX,
    Amount,
    Elsewhere,
    ErasurePlan,
    KeptFile,
    Person,
    Reason,
)
from dfs.messages.shards import Hold
from dfs.rules.namespace import snapshot_inodes
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.tables import Readable
from master.erasure import copies, edge_caches
from master.erasure.documents import Cleanup, Finder, Folders
from master.erasure.elsewhere import OtherShards
from master.erasure.names import History, damage_as_failure, paced, paged
from master.erasure.same_contents import with_same_contents
from master.erasure.saved_over import possible_backups
from master.erasure.selection import Scope, Selection, select
from master.own_client import open_own_client
from master.shared import Shared
from master.state.erasure import records
from master.state.mirror.records import is_mirror
from master.state.quotas.quota_rules import EXEMPT_PURPOSE
from master.state.snapshots import past
from master.state.volumes import volume_holds, volume_rows
from master.tables import SETTINGS

MAGIC, VERSION = "dfs-erasure", 1
PATIENCE_S = 10.0
_S3_VERSION = re.compile(rb"/%b/buckets/([^/@]+)[^/]*/versions/(.+)/[^/]+" % HIDDEN, re.DOTALL)
Number = Annotated[int, msgspec.Meta(gt=0, lt=snapshot_inodes.HISTORY)]


class Handover(msgspec.Struct):
    magic: str
    version: int
    token: Annotated[int, msgspec.Meta(gt=0, le=2**63 - 1)]
    inodes: list[Number]
    uid: Number | None = None

    def digest(self) -> bytes:
        """A source must not be able to exchange it after the mirror's operator has seen it."""
        return hashlib.sha256(msgspec.json.encode(self)).digest()


@dataclass(slots=True)
class Plan:
    selection: Selection
    cleanup: Cleanup
    finder: Finder
    others: OtherShards


async def taken_by(tables: Readable, number: int) -> list[int]:
    found = paged(tables, SETTINGS, *records.marks_of(records.TAKEN, number))
    return [records.inode_in(at) async for at, _ in found]


async def kept_by(tables: Readable, number: int) -> AsyncIterator[tuple[int, int]]:
    """Yield the inodes that an erasure keeps, each with its `Reason`."""
    async for at, value in paged(tables, SETTINGS, *records.marks_of(records.KEPT, number)):
        yield records.inode_in(at), value[-1]


async def known_to(tables: Readable, number: int) -> list[int]:
    """Return what an erasure has taken so far, with the directories that it could not take yet."""
    shells = [one async for one, why in kept_by(tables, number) if why == Reason.DIRECTORY]
    return await taken_by(tables, number) + shells


async def amount_of(history: History, inodes: Iterable[int]) -> tuple[Amount, Counter[int]]:
    """Return how much these inodes are, and how many of them each uid owns."""
    files = directories = size_bytes = 0
    owners = Counter[int]()
    async for inode in paced(inodes):
        if (row := history.newest_row(inode)) is not None:
            owners[row.uid] += 1
            if stat.S_ISDIR(row.mode):
                directories += 1
            else:
                files, size_bytes = files + 1, size_bytes + row.size_bytes
    return Amount(files, directories, min(size_bytes, 2**63 - 1)), owners


async def described(
    history: History, kept: Mapping[int, Reason], leaving: Collection[records.Spot] = ()
) -> tuple[KeptFile, ...]:
    """Return the first of the kept files, with paths that are not `leaving` if they have any."""
    some = list(islice(kept, LISTED_MAX))
    paths = await history.paths_of(some, leaving)
    is_named = {inode: past.is_named(history.tables, inode) for inode in some}
    return tuple(KeptFile(inode, kept[inode], paths[inode], is_named[inode]) for inode in some)


def _is_in_old_copy(tables: Readable, inode: int) -> bool:
    tag = volume_rows.tag_of(tables, inode)
    return bool(tag) and volume_holds.of_tag(tables, tag) >= Hold.OLD_COPY


@asynccontextmanager
async def open_planner(shared: Shared) -> AsyncIterator[Planner]:
    async with open_own_client(shared, EXEMPT_PURPOSE, PATIENCE_S) as client:
        with damage_as_failure():
            yield Planner(shared, Folders(shared.env, client, History(shared.tables)))


class Planner:
    """Plans with one session of the leader."""

    def __init__(self, shared: Shared, folders: Folders) -> None:
        self._shared, self._tables = shared, shared.tables
        self.folders, self.history = folders, folders.history
        self.handovers = Documents(shared.env, folders.client, Handover, "erasures", kept_bytes=0)

    async def handover(self, id: str) -> Handover | None:
        """Return what the other site has erased under this id, or this one."""
        try:
            found = await self.handovers.read(id) if id else None
        except msgspec.DecodeError:
            text = f"the record /{HIDDEN.decode()}/erasures/{id} is damaged: use another id"
            raise Failure(Code.CONFIG, text) from None
        if found is not None and (found.magic, found.version) != (MAGIC, VERSION):
            raise unknown_format(f"the record of erasure {id}", f"it has version {found.version}")
        return found

    async def plan(
        self, scope: Scope, person: Person | None, found: Elsewhere | None = None
    ) -> Plan:
        """Raises Failure. Records may lead to further files, which have records of their own."""
        while True:
            selection = await select(self.history, scope, self._shared.retention_ns())
            identities = await copies.identities_of(self._tables, selection.taken)
            others = OtherShards(self._tables, found)
            finder = Finder(self.folders, selection, identities, person, others)
            cleanup = await finder.find()
            more = [spot for spot in cleanup.spots if spot not in selection.spots]
            if not more:
                break
            scope = replace(scope, spots=(*scope.spots, *more))
        cleanup.spots = dict.fromkeys(scope.spots)
        await copies.add_related(self.history, selection, identities)
        for inode in await with_same_contents(self.history, self.folders.files, selection.taken):
            selection.kept.setdefault(inode, Reason.VERSION)
        await copies.add_restored(self._tables, selection)
        copies.add_other_spellings(self.history, selection, scope.paths)
        if person is not None:
            await copies.add_owned(self.history, selection, person.uid)
        # These are only guesses, so they come last in the list.
        tops = (one for one in selection.names if one.directory not in selection.taken)
        for inode in await possible_backups(self.history, tops):
            selection.kept.setdefault(inode, Reason.VERSION)
        for inode in selection.taken:
            selection.kept.pop(inode, None)
        return Plan(selection, cleanup, finder, others)

    async def refusal(self, selection: Selection) -> str:
        """Return why an erasure cannot begin, or ""."""
        if selection.present and is_mirror(self._tables):
            inode, why = selection.present[0][1].inode, "still exists at this mirror"
            why += ": erase it at the source first, and wait until that has arrived"
        elif selection.locked:
            inode, why = next(iter(selection.locked.items()))
            if _is_in_old_copy(self._tables, inode):
                why += ". If only this read-only old copy is still locked, run `dfs volume discard`"
            if others := len(selection.locked) - 1:
                why += f" ({others:,} more are locked)"
        else:
            return ""
        path = (await self.history.paths_of([inode]))[inode]
        what = quoted(path) if path else f"inode {inode}"
        if version := _S3_VERSION.fullmatch(path):
            what = f"an old version of {quoted(b's3://%b/%b' % version.groups())}"
        return f"nothing was erased: {what} {why}"

    async def summary(self, plan: Plan, *, counted: Container[int]) -> ErasurePlan:
        """Return what people see of a plan. An earlier run has `counted` some of its inodes."""
        history, selection = self.history, plan.selection
        amount, owners = await amount_of(
            history, (one for one in selection.taken if one not in counted)
        )
        shown = (one for one in selection.earlier if one.name and not one.name.startswith(HIDDEN))
        earlier = list(dict.fromkeys(one.spot for one in shown))
        above = await history.paths_of(directory for directory, _ in earlier[:LISTED_MAX])
        lost = {one.lost for one in (*selection.names, *selection.earlier) if one.lost}
        leaving = {name.spot for _, name in selection.present}
        return ErasurePlan(
            amount=amount,
            present_names=len(selection.present),
            trash_names=len(lost),
            snapshots=sum(one.shown for one in await history.snapshots_with(selection.taken)),
            records=len(plan.cleanup.changes),
            owners=dict(owners.most_common(LISTED_MAX)),
            earlier_paths=tuple(
                above[directory].rstrip(b"/") + b"/" + name
                for directory, name in earlier[:LISTED_MAX]
            ),
            earlier_count=len(earlier),
            kept=await described(history, selection.kept, leaving),
            kept_count=len(selection.kept),
            refusal=await self.refusal(selection),
            cached_until_ns=await edge_caches.served_until_ns(
                self.folders,
                selection,
                plan.finder,
                self._shared.raft.clock.now_ns(),
                reaches_others=plan.others.are_asked,
            ),
        )
