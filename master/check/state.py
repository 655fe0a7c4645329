"""Checks all tables of the state against each other, in three passes.

The first pass goes through all inodes, and reads all tables whose keys begin with an inode's number
side by side. The second pass checks snapshots, chunks, packs, sessions and counters. The third
counts the names of each inode (`links`). The memory needed does not grow with the state, except for
orphans, replica sets, snapshots, and chunks that clones or old rows refer to.

The state must not change meanwhile: pass a copy, or tables to which nobody writes.
"""

import stat
from collections.abc import Generator, Iterator
from dataclasses import dataclass, field
from functools import partial
from operator import attrgetter

from dfs.layout import ROOT_INODE
from dfs.rules.chunk.handles import number_of
from dfs.rules.namespace.records import Inode, key, key_number, new_inode
from dfs.rules.namespace.tables import Tables
from master import tables as names
from master.check import contents, mirror
from master.check.contents import Chunks, Extents, Record
from master.check.credentials import check_credentials
from master.check.links import Links
from master.check.names import Names
from master.check.packs import PackRows
from master.check.past import Snapshots
from master.check.quotas import QuotaUse
from master.check.sessions import Leftovers, check_answers, check_orphans, check_sessions
from master.check.trash import TrashRecords
from master.scanning import findings
from master.scanning.findings import Event, Found, Kind, Unreadable, decoded
from master.scanning.table_reader import END, Rows
from master.state import records
from master.state.commands import AdjustCounts, MendRecords
from master.state.mirror.pins import is_pin
from master.state.records import Counters

WINDOW_INODES = 4 << 20  # link counters in memory at a time, 4 bytes each
MISPLACED_MAX = 10_000  # limit of remembered directories with a wrong parent

# The tables whose keys begin with an inode's number.
_OF_INODES = (
    names.INODES,
    names.DENTRIES,
    names.DIRINDEX,
    names.XATTRS,
    names.SYMLINKS,
    names.EXTENTS,
    names.CONTENTS,
)
_AT, _NOTHING = attrgetter("at"), new_inode(0, 0, 0, 0, 0)


def check_state(tables: Tables, window: int = WINDOW_INODES) -> Iterator[Event]:
    """Yield all findings, and between them the number of records read."""
    tables = yield from mirror.landed(tables)
    stored = tables.get(names.COUNTERS, records.COUNTERS_KEY)
    if stored is None:
        if any(next(tables.scan(table), None) for table in names.STATE_TABLES):
            yield Found(Kind.COUNTER, "the state has no counters: it cannot be served or repaired")
        return  # otherwise the state was never used
    try:
        counters = decoded(Counters.decode, stored)
    except Unreadable as why:
        yield findings.unreadable(names.COUNTERS, records.COUNTERS_KEY, why)
        return
    yield from _Pass(tables, counters, window).run()


@dataclass(slots=True)
class _Pass:
    """One check that is running."""

    tables: Tables
    counters: Counters
    window: int
    inodes: int = 0
    sessions: int = 0
    top_inode: int = 0
    contents_bytes: int = 0
    left: Leftovers = field(default_factory=Leftovers)
    quotas: QuotaUse = field(init=False)
    packs: PackRows = field(init=False)
    links: Links = field(init=False)

    def run(self) -> Iterator[Event]:
        tables = self.tables
        yield from check_orphans(tables, self.left)
        extents = Extents(tables)
        self.quotas, self.packs = QuotaUse(tables), PackRows(tables)
        self.links = Links(tables, self.window)
        directories = Names(tables, MISPLACED_MAX)
        yield from self._inodes(directories, extents)
        yield from Snapshots(tables, extents, self.counters.next_handle).check()
        yield from mirror.check_records(tables, extents)
        chunks = Chunks(tables, extents)
        yield from chunks.check()
        yield from self._deletions(chunks)
        yield from self._modes()
        yield from self.quotas.check()
        yield from TrashRecords(tables).check()
        yield from self._sessions()
        yield from check_credentials(tables)
        yield from check_answers(tables, self.left)
        yield from self._replica_sets(chunks)
        yield from self._counters(chunks)
        yield from self.links.check(directories.misplaced)

    def _inodes(self, directories: Names, extents: Extents) -> Iterator[Event]:
        rows = [Rows(self.tables, table) for table in _OF_INODES]
        if rows[0].at != ROOT_INODE:
            yield Found(Kind.NO_ROOT, "there is no root directory")
        while (number := min(map(_AT, rows))) != END:
            inode: Inode | None = None
            readable = True
            for _, value in rows[0].take(number):
                inode = yield from self._inode(number, value)
                readable = inode is not None
            if readable:
                yield from self._of_inode(number, inode, rows, directories, extents)
            else:
                yield from self._of_unreadable(number, rows, extents)

    def _of_inode(
        self,
        number: int,
        inode: Inode | None,
        rows: list[Rows],
        directories: Names,
        extents: Extents,
    ) -> Iterator[Event]:
        """Check everything with that inode number, even if there is no inode.

        Reads all the rows. A table is skipped if it has none, and the inode expects none.
        """
        _, entries, index, xattrs, targets, chunks, inline = rows
        own = inode or _NOTHING
        if stat.S_ISDIR(own.mode) or number in (entries.at, index.at):
            yield from directories.check(number, inode, entries.take(number), index.take(number))
        if own.xattr_names_bytes or own.xattr_values_bytes or xattrs.at == number:
            yield from contents.check_xattrs(number, inode, xattrs.take(number))
        if stat.S_ISLNK(own.mode) or targets.at == number:
            yield from contents.check_target(number, inode, targets.take(number))
        has_blocks = own.blocks and not stat.S_ISDIR(own.mode)  # see `ChargeDirectory`
        if own.extents or has_blocks or chunks.at == number:
            yield from extents.check(number, inode, chunks.take(number))
        if own.contents or inline.at == number:
            yield from contents.check_contents(number, inode, self._measured(inline.take(number)))

    def _measured(self, rows: Iterator[Record]) -> Iterator[Record]:
        for rest, value in rows:
            self.contents_bytes += len(value)
            yield rest, value

    def _of_unreadable(self, number: int, rows: list[Rows], extents: Extents) -> Iterator[Event]:
        """Skip the rows of an unreadable inode, which cannot be judged."""
        yield from extents.note_only(number, rows[_OF_INODES.index(names.EXTENTS)].take(number))
        for table in rows:
            for _ in table.take(number):
                yield 1

    def _inode(self, number: int, value: bytes) -> Generator[Event, None, Inode | None]:
        yield 1
        self.inodes += 1
        self.top_inode = max(self.top_inode, 0 if is_pin(number) else number)
        try:
            inode = decoded(partial(Inode.decode, number), value)
            self.links.expect(inode)
            if inode.quota:
                self.quotas.add(inode)
            if inode.storage_class:
                found = Found(Kind.NO_CLASS, "", inode=number)
                yield from self.packs.of_class(inode.storage_class, f"inode {number}", found)
            return inode
        except Unreadable as why:
            yield findings.unreadable(names.INODES, key(number), why, number)
            return None

    def _deletions(self, chunks: Chunks) -> Iterator[Event]:
        """Check that deletions are readable, and not recorded in the future.

        Otherwise their grace period would never end.
        """
        for deletion_key, value in self.tables.scan(names.DELETIONS):
            yield 1
            server, handle = key_number(deletion_key), key_number(deletion_key, 8)
            chunks.top_handle = max(chunks.top_handle, number_of(handle))
            try:
                noted_ns = decoded(records.decode_deletion, value)
            except Unreadable as why:
                yield findings.unreadable(names.DELETIONS, deletion_key, why)
                continue
            if noted_ns > self.counters.now_ns:
                expected = records.encode_deletion(self.counters.now_ns)
                change = findings.put(names.DELETIONS, deletion_key, value, expected)
                text = f"chunkserver {server} is to delete {handle:x}, as noted in the future"
                remedy = MendRecords((change,))
                yield Found(Kind.EARLY_NOTE, text, handle=handle, server=server, remedy=remedy)

    def _modes(self) -> Iterator[Event]:
        """Check that modes belong to registered servers."""
        for mode_key, value in self.tables.scan(names.MODES):
            yield 1
            server = key_number(mode_key)
            try:
                decoded(records.Mode.decode, value)
            except Unreadable as why:
                yield findings.unreadable(names.MODES, mode_key, why)
                continue
            if self.tables.get(names.SERVERS, key(server)) is None:
                change = findings.drop(names.MODES, mode_key, value)
                text = f"chunkserver {server} has a mode and is not in the registry"
                saved, remedy = findings.saved(change), MendRecords((change,))
                yield Found(Kind.STRAY_MODE, text, server=server, remedy=remedy, saved=saved)

    def _sessions(self) -> Iterator[Event]:
        for event in check_sessions(self.tables):
            if isinstance(event, int):
                self.sessions += event
            yield event

    def _replica_sets(self, chunks: Chunks) -> Iterator[Found]:
        lack = dict(sorted(chunks.sets.items()))
        for set_key, value in self.tables.scan(names.REPLICA_SETS):
            try:
                count = decoded(records.decode_number, value)
            except Unreadable as why:
                count = lack.get(set_key, 0)
                after = records.encode_number(count) if count else b""
                reset = findings.put(names.REPLICA_SETS, set_key, value, after)
                yield findings.unreadable(names.REPLICA_SETS, set_key, why, change=reset)
            lack[set_key] = lack.get(set_key, 0) - count
        for set_key, change in lack.items():
            if change:
                yield _set_count(set_key, chunks.sets[set_key], change)

    def _counters(self, chunks: Chunks) -> Iterator[Found]:
        now = self.counters
        inodes, sessions = self.inodes - now.inodes, self.sessions - now.sessions
        records_lack = chunks.count - now.chunks
        contents_lack = self.contents_bytes - now.contents_bytes
        if inodes or sessions or records_lack or contents_lack:
            text = f"off by {-inodes} inodes, {-records_lack} chunks, {-sessions} sessions"
            text += f", {-contents_lack} bytes of small files" if contents_lack else ""
            remedy = AdjustCounts(inodes, records_lack, sessions, contents_bytes=contents_lack)
            yield Found(Kind.COUNTER, f"the counters are {text}", remedy=remedy)
        top = max(self.top_inode, self.left.top)
        if now.next_inode <= top:
            text = f"inode {top} is in use, and {now.next_inode} would be given out next"
            yield Found(Kind.COUNTER, text, remedy=AdjustCounts(next_inode=top + 1))
        if now.next_handle <= chunks.top_handle:
            top = chunks.top_handle
            text = f"handle {top:x} is in use, and {now.next_handle:x} would be given out next"
            yield Found(Kind.COUNTER, text, remedy=AdjustCounts(next_handle=top + 1))


def _set_count(set_key: bytes, count: int, change: int) -> Found:
    try:
        redundancy, servers = decoded(records.decode_replica_set_key, set_key)
        about = f"want {redundancy.copies} replicas and have them on {servers}"
    except Unreadable:
        about = "have a replica set that cannot be read"
    text = f"{count} chunks {about}: off by {-change}"
    remedy = AdjustCounts(replica_sets=(set_key,), set_changes=(change,))
    return Found(Kind.REPLICA_SET_COUNT, text, remedy=remedy)
