"""Follows a file from the inodes that snapshots and the trash have to the one that it is today.

**The rule.** An inode that loses a name *waits* at it, and whoever has the name next is its *heir*.
A move to a backup name counts as a loss, since editors save in that way. A certain deletion has no
heir. `master.history.private` judges a past by all heirs, and by the directories above them.
The heir of a move that copies is the copy. If that cannot be found, the inode is *untraced*, and
its past is only for its owner. So is one that loses its name at a mirror, which sees no steps.

**Little is recorded.** As long as the heir has the name, it is found there. And an inode without a
fate (`fates`) waits where the trash or a snapshot has it. So creating, saving and removing a file
record nothing. Those who wait are tied to the holder of their name when it moves away, or when it
is removed while it is closed. From then on each of its steps is recorded, as are those of inodes
that have changed since a snapshot, or that go on under another link.
"""

import stat
from collections.abc import Iterator
from typing import NamedTuple

from dfs.layout import ROOT_INODE
from dfs.messages.trash import How
from dfs.rules.namespace import saves
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Inode, decode_entry, key, key_number
from dfs.rules.namespace.tables import DENTRIES, INODES, Readable, Tables
from master.state import snapshots
from master.state.files.copy_moves import Copy
from master.state.snapshots import past
from master.state.trash import fates, openings, records
from master.state.trash.fates import Fate, Left, Vacancy
from master.state.trash.records import Found, Lost


class Loss(NamedTuple):
    """An inode loses the name `at`. With a `copy`, that ends a move between volumes."""

    at: bytes
    inode: Inode
    left: Left
    is_in_trash: bool
    copy: Copy | None = None


def left_by(lost: Lost) -> Left:
    """Return how the inode of a record has left its name."""
    if lost.how == How.REMOVED:
        return Left.DELETED if lost.is_deleted else Left.REMOVED
    return Left.REPLACED


def follow_loss(tables: Tables, loss: Loss, earlier: list[Found]) -> None:
    """Note a loss, whose changes are not written yet. The trash had `earlier` under that name."""
    at, inode, left, is_in_trash, copy = loss
    is_directory, fate = stat.S_ISDIR(inode.mode), fates.find(tables, inode.number)
    has_links, next_inode = (
        inode.nlink > 1 and not is_directory,
        snapshots.catalog(tables).next_inode,
    )
    is_spare = has_links and left == Left.REMOVED
    has_moved = copy is not None or left == Left.UNTRACED
    is_followed = bool(fate) or has_moved or (is_spare and is_in_trash)
    is_followed = is_followed or (is_directory and fates.has_vacancies(tables, inode.number))
    if inode.number < next_inode and not is_followed:
        is_followed = past.has_changed(tables, inode.number) or (
            has_links and past.is_in_a_snapshot(tables, inode.number, snapshots.catalog(tables))
        )
    if has_moved or left == Left.DELETED or (left == Left.REMOVED and not _closes_nothing(inode)):
        is_followed |= _tie(tables, at, inode, earlier, next_inode)
    if not is_followed or (fate and _is_record_of_gateway(tables, key_number(at))):
        return
    fate = fates.find(tables, inode.number) or Fate(left)
    if copy:
        placed = fates.find(tables, copy.inode.number) or Fate(Left.MOVED, key_number(copy.at))
        fates.put(tables, copy.inode.number, placed)
        fate = fate._replace(heirs=(*fate.heirs, copy.inode.number))
    elif not has_moved:
        vacancy = Vacancy(at[:8] if left == Left.DELETED else at, is_directory, is_spare)
        fate = fate._replace(vacancies=(*fate.vacancies, vacancy))
    fates.put(tables, inode.number, fate._replace(left=left))


def follow_move(tables: Tables, old: bytes, new: bytes, inode: Inode, earlier: list[Found]) -> None:
    """Note that an inode is renamed. The changes are not written yet."""
    catalog = snapshots.catalog(tables)
    is_followed = _tie(tables, old, inode, earlier, catalog.next_inode)
    is_followed = is_followed or past.is_in_a_snapshot(tables, inode.number, catalog)
    fate, is_file = fates.find(tables, inode.number), stat.S_ISREG(inode.mode)
    if not (is_followed or fate or (is_file and _is_set_aside(old, new))):
        return
    vacancies = fate.vacancies if fate else ()
    if is_file and (_is_set_aside(old, new) or _is_numbered(old, new)):
        vacancies += (Vacancy(old, is_directory=False, is_spare=True),)
    elif saves.is_temporary(old[8:]) and not saves.is_temporary(new[8:]):
        vacancies = ()  # that was no save: a file has been renamed in two steps
    moved = (fate or Fate(Left.MOVED))._replace(left=Left.MOVED, moved_to=key_number(new))
    fates.put(tables, inode.number, moved._replace(vacancies=vacancies))


def follow_landing(tables: Tables, at: bytes, entry: bytes) -> None:
    """Note that a mirror's round gives a name another entry, or none. That is not written yet."""
    before = tables.get(DENTRIES, at)
    number = decode_entry(before)[0] if before else 0
    if not number or (entry and decode_entry(entry)[0] == number):
        return
    catalog, inode = snapshots.catalog(tables), _last_state(tables, number)
    earlier = records.of_name(tables, key_number(at), at[8:])
    is_heir = inode is not None and _tie(tables, at, inode, earlier, catalog.next_inode)
    fate = fates.find(tables, number)
    if is_heir or fate or past.is_in_a_snapshot(tables, number, catalog):
        fates.put(tables, number, (fate or Fate(Left.UNTRACED))._replace(left=Left.UNTRACED))


def _closes_nothing(inode: Inode) -> bool:
    """Whether those who wait at the name of a removed inode may as well wait for the next one."""
    return openings.admits_all(inode) and (inode.nlink == 1 or stat.S_ISDIR(inode.mode))


def _is_set_aside(old: bytes, new: bytes) -> bool:
    return saves.is_temporary_for(new[8:], old[8:]) and not saves.is_temporary(old[8:])


def _is_numbered(old: bytes, new: bytes) -> bool:
    """Whether a file gets another suffix, as with `sed -i.orig` and `mv --backup=numbered`."""
    return new.startswith(old) and saves.may_be_backup(new[8:], old[8:])


def _is_record_of_gateway(tables: Readable, directory: int) -> bool:
    """S3 keeps old versions as links in its own directory. Their end is none of the file's."""
    entry = tables.get(DENTRIES, key(ROOT_INODE) + records.HIDDEN)
    hidden = decode_entry(entry)[0] if entry else 0
    return bool(hidden) and any(one.number == hidden for one in openings.upwards(tables, directory))


def _tie(tables: Tables, at: bytes, heir: Inode, earlier: list[Found], next_inode: int) -> bool:
    """Make an inode the heir of those who wait at its name. Returns whether there were any."""
    vacancy = Vacancy(at, stat.S_ISDIR(heir.mode))
    waiting = {one: fates.find(tables, one) for one in fates.waiting_at(tables, vacancy)}
    for number, left in _waiting_without_fate(tables, at, earlier, next_inode):
        if number != heir.number and fates.find(tables, number) is None:
            last = _last_state(tables, number)
            if last and stat.S_ISDIR(last.mode) == vacancy.is_directory:
                waiting.setdefault(number, Fate(left))
    for number, fate in waiting.items():
        if fate is not None:
            others = tuple(one for one in fate.vacancies if one.prefix() != vacancy.prefix())
            tied = fate._replace(heirs=(*fate.heirs, heir.number), vacancies=others)
            fates.put(tables, number, tied)
    return bool(waiting)


def _waiting_without_fate(
    tables: Readable, at: bytes, earlier: list[Found], next_inode: int
) -> Iterator[tuple[int, Left]]:
    """Yield the inodes that the trash and snapshots have under a name, since its last deletion."""
    has_ended = False
    for _, lost in reversed(earlier):
        has_ended |= lost.is_deleted
        if not has_ended and not lost.has_moved_on:
            yield lost.inode, left_by(lost)
    if key_number(at) < next_inode:
        in_trash = {lost.inode for _, lost in earlier}
        entries = (entry for _, entry in past.values_of(tables, DENTRIES, at) if entry)
        for number in (decode_entry(entry)[0] for entry in entries):
            if number not in in_trash and not past.is_named(tables, number):
                yield number, Left.REMOVED


def _last_state(tables: Readable, number: int) -> Inode | None:
    """Return an inode as it is, or else as the last snapshot has it."""
    if inode := find_inode(tables, number):
        return inode
    rows = [row for _, row in past.values_of(tables, INODES, key(number)) if row]
    return Inode.decode(number, rows[-1]) if rows else None
