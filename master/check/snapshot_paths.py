"""Finds the snapshot, and the path in it, that a finding about a chunk or an old row concerns.

A chunk's record names the file for which it was made. If only snapshots have the chunk, that file
is sound or gone, so its present path would mislead.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from dfs.layout import CHUNK_BYTES
from dfs.rules.namespace import snapshot_inodes
from dfs.rules.namespace.records import Extent, key, key_number
from dfs.rules.namespace.tables import EXTENTS, Readable
from master.scanning.findings import Found, Unreadable, decoded
from master.scanning.paths import Paths, find_below
from master.state import snapshots
from master.state.records import Chunk
from master.state.snapshots import Record, past
from master.state.snapshots.past import AsOf, Old
from master.tables import CHUNKS

SEARCHED_MAX = 8  # snapshots in which names are searched; each search reads all names


class SnapshotPaths:
    """For some findings. Call `search` once, then `locate` for each."""

    def __init__(self, tables: Readable, found: Sequence[Found]) -> None:
        self._tables, self._found = tables, found
        self._newest: dict[int, Old] = {}  # by handle: its newest extent in the past
        self._in_past = Counter[int]()  # by handle: how many there are
        self._holders: dict[Old, Record | None] = {}
        self._paths: dict[int, Paths] = {}  # by snapshot

    def search(self) -> Iterator[int]:
        """Find snapshots and paths. Yields the number of records read, as it goes on."""
        handles = dict.fromkeys(found.handle for found in self._found if found.handle)
        if handles:
            yield from self._find_extents(handles)
        for old in filter(None, map(self._row_of, self._found)):
            yield 1
            with suppress(Unreadable):  # the check of snapshots reports that
                self._want(old)
        for number, paths in tuple(self._paths.items()):
            yield from self._search_in(number, paths)

    def _find_extents(self, handles: dict[int, None]) -> Iterator[int]:
        for at, stored in past.of_table(self._tables, EXTENTS):
            yield 1
            with suppress(Unreadable):
                old, value = decoded(Old.decode, at), decoded(past.value_of, stored)
                if value and (handle := decoded(Extent.decode, value).handle) in handles:
                    self._in_past[handle] += 1
                    if old.number >= self._newest.get(handle, old).number:
                        self._newest[handle] = old

    def _row_of(self, found: Found) -> Old | None:
        return found.old or self._newest.get(found.handle)

    def _want(self, old: Old) -> None:
        holder = decoded(lambda _: past.newest_with(self._tables, old), b"")
        self._holders[old] = holder
        if holder and (holder.number in self._paths or len(self._paths) < SEARCHED_MAX):
            paths = self._paths.setdefault(holder.number, Paths(AsOf(self._tables, holder.number)))
            paths.want_inode(key_number(old.row_key))

    def _search_in(self, number: int, paths: Paths) -> Iterator[int]:
        steps = paths.search()
        try:
            while (read := decoded(lambda _: next(steps, None), b"")) is not None:
                yield read
        except Unreadable:
            del self._paths[number]

    def locate(self, found: Found, path: bytes) -> tuple[Found, bytes]:
        """Return the finding with its snapshot, and its path. `path` is that in the present."""
        old = self._row_of(found)
        if old is None or old not in self._holders:
            return found, path
        holder, is_only = self._holders[old], found.old is not None or self._is_past(found.handle)
        if holder is None:
            text = f"{found.text}; only a removed snapshot has it"
            return (replace(found, text=text), b"") if is_only else (found, path)
        if not is_only:
            return replace(found, text=f"{found.text}; snapshot {_name(holder)} has it, too"), path
        text = f"{found.text}; only snapshots have it, the newest is {_name(holder)}"
        return _moved(replace(found, text=text), old), self._path(holder, key_number(old.row_key))

    def _is_past(self, handle: int) -> bool:
        """Whether all references to the chunk are in the past."""
        stored = self._tables.get(CHUNKS, key(handle))
        try:
            chunk = None if stored is None else decoded(Chunk.decode, stored)
        except Unreadable:
            return False
        return chunk is not None and chunk.references == self._in_past[handle]

    def _path(self, holder: Record, inode: int) -> bytes:
        paths = self._paths.get(holder.number)
        below = b"" if paths is None else paths.of_inode(inode)
        return b"/" + snapshot_inodes.NAME + b"/" + holder.name + below


def find_scope(tables: Readable, top: int, found: dict[int, None]) -> Iterator[int]:
    """Like `find_below`. `top` may be in a snapshot; a list of snapshots means all of them."""
    if not snapshot_inodes.is_history(top):
        yield from find_below(tables, top, found)
        return
    for record in list(snapshots.up_to(tables)):
        if snapshot_inodes.slot_of(top) in (0, record.slot):
            below: dict[int, None] = {}
            yield from find_below(
                AsOf(tables, record.number), snapshot_inodes.present_of(top), below
            )
            found.update(below)


def _name(record: Record) -> str:
    return repr(record.name.decode(errors="replace"))


def _moved(found: Found, old: Old) -> Found:
    """Return the finding at the place of that row, which may be in a clone of the first file."""
    index = key_number(old.row_key, 8) if old.table == EXTENTS else 0
    offset = index * CHUNK_BYTES + found.offset % CHUNK_BYTES
    return replace(found, inode=key_number(old.row_key), offset=offset)
