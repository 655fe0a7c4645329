"""The earlier versions of a file among the lost names: which stay, and under which name.

**Few of many.** A file that is saved every minute would have thousands of lost versions. Of one
name's versions, one goes when its neighbours are closer together than half the age of the older
one, unless a person has deleted it by hand, or has replaced it by one of less than half its size.
The record of a deletion outlasts the versions before it, as it separates them from the next file.
From level 17 on, a name's last deletion is never thinned out: snapshots may have its file.

**Versions follow a file.** After a rename, the files that it has replaced under its old name have a
second record under the new one. The first stays: the rename may undo a mistake, as `mv b a` does
after `mv a b`. Only these second records move on with further renames.
From level 9 on the first is marked `is_final`, so that the name's next file does not show it.
"""

import stat
from itertools import takewhile

from dfs.messages.trash import How
from dfs.rules.namespace import saves
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Inode, decode_entry, key, key_number
from dfs.rules.namespace.rows import Changes
from dfs.rules.namespace.tables import DENTRIES, INODES, Tables
from master.state.files import copy_moves
from master.state.old_levels import IDENTITY, LAST_DELETION
from master.state.transaction import Transaction
from master.state.trash import records, trees
from master.state.trash.expiry import forget
from master.state.trash.records import HIDDEN, TREES_LEVEL, Found, Lost, Origin, of_name

BACKUP = b"~"  # editors add this to the name of the old file while they write the new one
VERSIONS_MAX = 256  # of one name; thinning leaves far fewer


def take_along(
    transaction: Transaction, changes: Changes, moved: list[tuple[bytes, int, list[Found]]]
) -> None:
    """Show the earlier versions of renamed files under their new names."""
    tables = transaction.tables
    moves: list[tuple[bytes, bytes, list[Found]]] = []
    places = {decode_entry(after)[0]: at for at, after in changes[DENTRIES].items() if after}
    for old, number, earlier in moved:
        new, row = places[number], changes[INODES][key(number)] or b""
        is_directory = stat.S_ISDIR(Inode.mode_of(row))
        if earlier and not is_directory:
            file = Inode.decode(number, row)
            moves.append((old, new, _versions_to_move(transaction, file, old, new, earlier)))
        if old[:8] == new[:8]:
            continue
        if is_directory:
            trees.note_arrival(tables, number, transaction.now_ns)
        for id, lost in of_name(tables, number, b""):
            marked = lost._replace(origin=Origin.OTHER_DIRECTORY)
            records.change(transaction, records.key_of(number, b"", id), marked)
    for old, new, versions in moves:
        if versions:
            _move_versions(transaction, old, new, versions)


def follow_copy(transaction: Transaction, at: bytes, file: Inode, earlier: list[Found]) -> bool:
    """If a removal ends a move, show the file's versions under its copy's name, and return True."""
    copy = copy_moves.copy_of(transaction, at, file)
    if copy is not None and (found := _versions_to_move(transaction, file, at, copy.at, earlier)):
        _move_versions(transaction, at, copy.at, found)
    return copy is not None


def _move_versions(transaction: Transaction, old: bytes, new: bytes, versions: list[Found]) -> None:
    tables = transaction.tables
    origin = Origin.OTHER_NAME if old[:8] == new[:8] else Origin.OTHER_DIRECTORY
    known = {lost.inode: (id, lost) for id, lost in of_name(tables, key_number(new), new[8:])}
    leaves_for_good = transaction.level >= IDENTITY and not saves.is_temporary(new[8:])
    for id, lost in reversed(versions):
        if lost.inode not in known:
            marked = lost._replace(how=How.REPLACED, origin=max(origin, lost.origin))
            if transaction.is_limited:
                marked = records.charged_to_volume(transaction, new, marked)
            records.put(tables, new + b"\0" + key(transaction.take_number()), marked)
            trees.note_loss(tables, key_number(new), marked, None)
        else:  # the file is back at an earlier name
            _mark(transaction, new, known[lost.inode], is_final=False)
        if lost.origin:
            forget(transaction, old + b"\0" + key(id))
        elif leaves_for_good:
            _mark(transaction, old, (id, lost), is_final=True)
    thin_out(transaction, new)


def _mark(transaction: Transaction, name: bytes, found: Found, *, is_final: bool) -> None:
    at = name + b"\0" + key(found[0])
    lost = records.find(transaction.tables, at)  # in an exchange, it may just have been thinned out
    if lost is not None and lost.is_final != is_final:
        records.change(transaction, at, lost._replace(is_final=is_final))


def _versions_to_move(
    transaction: Transaction, file: Inode, old: bytes, new: bytes, earlier: list[Found]
) -> list[Found]:
    """An editor's backup is soon removed, and a gateway's hidden file has no versions to show."""
    if new == old + BACKUP or new[8:].startswith(HIDDEN):
        return []
    if transaction.level >= IDENTITY:
        found = _versions_of(transaction.tables, file, earlier)
    else:
        found = list(takewhile(lambda one: one[1].how == How.REPLACED, reversed(earlier)))
    return found if found and records.days_of(transaction.tables, key_number(new)) else []


def _versions_of(tables: Tables, file: Inode, earlier: list[Found]) -> list[Found]:
    """Return a file's versions among its name's records, the newest first.

    A removed file counts if its successor was created at that moment: git saves in this way.
    """
    found: list[Found] = []
    successor = file
    for id, lost in reversed(earlier):
        version = find_inode(tables, lost.inode)
        if lost.has_moved_on or version is None:
            continue
        if lost.how == How.REMOVED:
            is_followed = abs(successor.btime_ns - lost.lost_ns) <= saves.GAP_NS
            if (
                lost.is_deleted
                or not is_followed
                or version.nlink
                or not stat.S_ISREG(version.mode)
            ):
                break
        found.append((id, lost))
        successor = version
    return found


def thin_out(transaction: Transaction, at: bytes) -> None:
    """Purge the versions of a name that are too many. The next one records the gap."""
    tables = transaction.tables
    versions = sorted(of_name(tables, key_number(at), at[8:]), key=lambda one: one[1].lost_ns)
    if transaction.is_limited:  # versions that a rename has brought displace none of the name's own
        own = [one for one in versions if not one[1].origin]
        brought = [one for one in versions if one[1].origin]
        dropped = dict(_too_many(transaction, own) + _too_many(transaction, brought))
    else:
        dropped = dict(_too_many(transaction, versions))
    if not dropped:
        return
    has_trees, surplus = transaction.level >= TREES_LEVEL, len(versions) - VERSIONS_MAX
    gap_ns = 0
    for id, lost in versions:
        place = at + b"\0" + key(id)
        # A directory in which names were lost stays, unless there are very many.
        if id in dropped and (
            (has_trees and surplus > 0) or not records.needed_until(tables, lost.inode)
        ):
            forget(transaction, place)
            gap_ns, surplus = lost.lost_ns, surplus - 1
        elif gap_ns and has_trees:
            records.change(transaction, place, lost._replace(thinned_ns=gap_ns))
            gap_ns = 0


def _too_many(transaction: Transaction, versions: list[Found]) -> list[Found]:
    """Return those of a name's versions that are not needed beside their neighbours."""
    kept, dropped = versions[:1], list[Found]()
    deletions = [at for at, (_, lost) in enumerate(versions) if lost.is_deleted]
    last_deletion = deletions[-1] if deletions and transaction.level >= LAST_DELETION else None
    for at in range(1, len(versions) - 1):
        before, after = kept[-1][1].lost_ns, versions[at + 1][1].lost_ns
        is_deleted = versions[at][1].is_alone and versions[at][1].how == How.REMOVED
        is_close = 2 * (after - before) < transaction.now_ns - before and not is_deleted
        if is_close and transaction.level >= IDENTITY:
            is_close = not _was_cut_down(transaction.tables, versions[at][1], versions[at + 1][1])
        is_surplus = is_close or len(versions) - len(dropped) > VERSIONS_MAX
        if transaction.is_limited:  # the newest go, so that a flood displaces nothing
            is_surplus = is_close or len(kept) + 1 >= VERSIONS_MAX
        is_border = at == last_deletion or _ends_a_file(versions[at][1], previous=kept[-1][1])
        if is_surplus and not is_border:
            dropped.append(versions[at])
        else:
            kept.append(versions[at])
    return dropped


def _ends_a_file(lost: Lost, previous: Lost) -> bool:
    """Whether the previous version would seem to be one of the name's next file without this."""
    return lost.is_final and lost.is_deleted and not previous.is_deleted


def kept_until(earlier: list[Found]) -> int:
    """Return when the versions expire that a person has replaced since the name's last removal."""
    own = takewhile(lambda one: one[1].how == How.REPLACED, reversed(earlier))
    ends = (lost.ends_ns for _, lost in own if lost.is_alone and not lost.has_moved_on)
    return max(ends, default=0)


def _was_cut_down(tables: Tables, version: Lost, successor: Lost) -> bool:
    """Whether a person has replaced a version by a much shorter one, perhaps by mistake."""
    before, after = find_inode(tables, version.inode), find_inode(tables, successor.inode)
    if not version.is_alone or before is None or after is None:
        return False
    return before.size_bytes > 2 * after.size_bytes
