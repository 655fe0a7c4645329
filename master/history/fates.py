"""Finds what has become of a snapshot's files, and compares them with present ones. Pure."""

import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice, zip_longest

from msgspec import MsgspecError, Struct, json, structs

from dfs.messages.rewind import Comparison, TraceFiles, Traces, TrashedFile
from dfs.messages.trash import How
from dfs.rules.namespace.permissions import READ
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Extent, Inode, decode_blob, key, key_number, range_of
from dfs.rules.namespace.rewinding import CAPABILITY, can, is_peoples_xattr, is_systems_xattr
from dfs.rules.namespace.rights import S3_RECORD
from dfs.rules.namespace.snapshot_inodes import present_of, slot_of
from dfs.rules.namespace.tables import CONTENTS, EXTENTS, SYMLINKS, XATTRS, Readable, Tables
from master.history.differences import OpenTree
from master.history.private import sight
from master.history.restore_steps import inode_at
from master.state import snapshots, trash
from master.state.erasure import records as erasures
from master.state.files import name_index
from master.state.identities import records as identities
from master.state.snapshots.past import AsOf, is_named
from master.state.snapshots.view import View

CHUNKS_MAX = 4096  # that one request compares; a larger file is judged by its version
XATTRS_MAX = 32  # of one file that only root can set

# A directory, a name, a record of the trash, and the later records of that name.
_Record = tuple[int, bytes, trash.Found, list[trash.Found]]


def trace(tables: Tables, asked: TraceFiles) -> Traces:
    """See `TraceFiles`."""
    trees = [OpenTree(tables, number, asked.top, asked.caller) for number in (asked.snapshot, 0)]
    found, private = Traces({}, {}), list[int]()
    for number in asked.inodes:
        if successor := _successor(tables, number):
            found.successors[number] = successor
        inode = find_inode(tables, number)
        then, latest = trees[0].inode(number), find_inode(tables, successor)
        if then is None or latest is None or latest.uid != then.uid:  # not its owner's save
            latest = inode
        if latest is not None and not can(latest, asked.caller, READ):
            private.append(number)
        if inode is None or inode.nlink:
            continue
        # The last loss wins. Earlier ones are of hard links, and may be thinned out meanwhile.
        for directory, name, (id, lost), _ in sorted(_records(tables, number), key=_lost_ns):
            is_shown = sight(tables, asked.caller, directory).includes(lost)
            if is_shown and any(tree.has(directory) for tree in trees):
                trashed = TrashedFile(directory, name, id, lost.lost_ns, inode.attributes())
                found.trashed[number] = trashed
    return Traces(found.successors, found.trashed, tuple(private))


def _lost_ns(record: _Record) -> int:
    _, _, (_, lost), _ = record
    return lost.lost_ns


def _records(tables: Tables, inode: int) -> Iterator[_Record]:
    """Yield the inode's records in the trash."""
    for directory, name in dict.fromkeys(trash.lost_names(tables, inode, trash.LOOKS_AT)):
        versions = trash.of_name(tables, directory, name)
        for index, (_, lost) in enumerate(versions):
            if lost.inode == inode:
                yield directory, name, versions[index], versions[index + 1 :]


def _successor(tables: Tables, inode: int) -> int:
    if (version := identities.version_of(tables, inode)) is not None:
        return identities.holder_of(tables, version.identity)
    for directory, name, own, later in sorted(_records(tables, inode), key=_lost_ns, reverse=True):
        if all(lost.how == How.REPLACED and not lost.is_final for _, lost in (own, *later)):
            return inode_at(tables, directory, name)
    return 0


class Comparing:
    """Answers the pairs of one `CompareFiles`."""

    def __init__(self, tables: Tables) -> None:
        self._tables, self._view = tables, View(tables)
        self._chunks = 0  # that have been compared
        self._erasures = [one.number for one in erasures.listed(tables)]

    def pairs(self, pairs: Iterable[tuple[int, int]]) -> Iterator[Comparison]:
        for pair in pairs:
            yield self._pair(*pair)
            if self._chunks >= CHUNKS_MAX:
                return

    def _pair(self, frozen: int, present: int) -> Comparison:
        tables, view, original = self._tables, self._view, present_of(frozen)
        old, new = find_inode(view, frozen), find_inode(tables, present)
        if old is None or any(erasures.is_taken(tables, one, original) for one in self._erasures):
            return Comparison(is_erased=True)
        version = identities.version_of(tables, original) or identities.version_of(view, frozen)
        if new is None:
            return self._with_marks(Comparison(has_identity=version is not None), old, None)
        self._chunks += old.extents
        holder = None if version is None else identities.holder_of(tables, version.identity)
        is_holder = identities.held_by(tables, present) is not None
        if holder is None:
            is_other_file = is_holder and self._is_unrelated(old, new)
        else:
            is_other_file = is_holder and holder != present
        found = Comparison(
            same_contents=_have_same_contents(view, old, new),
            same_xattrs=_xattrs(view, old) == _xattrs(view, new),
            same_default_acl=old.default_acl == new.default_acl,
            is_other_file=is_other_file and present != original,
            has_identity=holder is not None,
            lacks_identity=not (holder is None or is_holder or is_named(tables, holder)),
            same_description=_description(view, old) == _description(view, new),
        )
        return self._with_marks(found, old, new)

    def _with_marks(self, found: Comparison, old: Inode, new: Inode | None) -> Comparison:
        """The view of a snapshot hides capabilities, so its rows are read directly."""
        record = snapshots.by_slot(self._tables, slot_of(old.number))
        if record is None or not (old.xattr_names_bytes or (new and new.xattr_names_bytes)):
            return found
        then = _systems_xattrs(AsOf(self._tables, record.number), present_of(old.number))
        now = {} if new is None else _systems_xattrs(self._tables, new.number)
        return structs.replace(
            found,
            missing_xattrs=tuple(name for name in then if name not in now),
            changed_xattrs=tuple(
                name for name, value in now.items() if value != then.get(name, value)
            ),
            added_xattrs=tuple(name for name in now if name not in then),
            had_capability=CAPABILITY in then,
        )

    def _is_unrelated(self, old: Inode, new: Inode) -> bool:
        """Without an identity, a file counts as a later version unless something speaks against."""
        tables, original = self._tables, present_of(old.number)
        if _successor(tables, original) == new.number:
            return False
        was_there = find_inode(self._view, old.number - original + new.number) is not None
        if was_there or not stat.S_ISREG(old.mode) or is_named(tables, original):
            return True
        names = name_index.names_of(tables, new.number, 1)
        losses = (lost for at in names for _, lost in trash.of_name(tables, *at))
        since = (lost for lost in losses if lost.lost_ns > old.btime_ns)
        return any(lost.is_deleted or lost.has_moved_on for lost in since)


def _have_same_contents(view: Readable, old: Inode, new: Inode) -> bool:
    """Versions and times do not tell: a writer may have died before it committed them."""
    if stat.S_IFMT(old.mode) != stat.S_IFMT(new.mode):
        return False
    if stat.S_ISDIR(old.mode):
        return True
    if not stat.S_ISREG(old.mode):
        targets = [view.get(SYMLINKS, key(one.number)) for one in (old, new)]
        return old.rdev == new.rdev and targets[0] == targets[1]
    if old.size_bytes != new.size_bytes:
        return False
    if not old.size_bytes:
        return True
    if old.extents > CHUNKS_MAX:
        return (present_of(old.number), old.data_version) == (new.number, new.data_version)
    if old.contents or new.contents:
        return view.get(CONTENTS, key(old.number)) == view.get(CONTENTS, key(new.number))
    return all(one == other for one, other in zip_longest(_chunks(view, old), _chunks(view, new)))


def _chunks(view: Readable, file: Inode) -> Iterator[tuple[int, int, int | None]]:
    """Nobody writes to a chunk of a snapshot, so equal handles mean equal bytes."""
    for at, value in view.scan(EXTENTS, *range_of(file.number)):
        extent = Extent.decode(value)
        yield key_number(at, 8), extent.handle, extent.cut_bytes


class _Description(Struct):
    """The part of S3's record that people give to an object."""

    headers: dict[str, str] = {}
    meta: dict[str, str] = {}
    tags: dict[str, str] = {}


def _description(view: Readable, file: Inode) -> _Description:
    has_one = stat.S_ISREG(file.mode) and file.xattr_names_bytes
    if stored := has_one and view.get(XATTRS, key(file.number) + S3_RECORD):
        with suppress(MsgspecError):
            return json.decode(decode_blob(stored), type=_Description)
    return _Description()


def _systems_xattrs(rows: Readable, number: int) -> dict[bytes, bytes]:
    found = ((at[8:], value) for at, value in rows.scan(XATTRS, *range_of(number)))
    return dict(islice((one for one in found if is_systems_xattr(one[0])), XATTRS_MAX))


def _xattrs(view: Readable, inode: Inode) -> list[tuple[bytes, bytes]]:
    rows = view.scan(XATTRS, *range_of(inode.number))
    return [(at[8:], value) for at, value in rows if is_peoples_xattr(at[8:])]
