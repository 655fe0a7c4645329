"""Recognizes a move that copies, so that identities, versions and the past can follow it.

A rename between two volumes or keys fails with EXDEV. Programs then copy the file or tree, and
remove the source. The client reports such a refusal (`ExpectCopyMove`). When that user later
removes a file of the source, and one of its type has appeared at its place in the destination,
that is its copy. Below a directory within the source, this needs the index of names, which a
web gateway turns on.

A copy in another shard cannot be seen from here, and nothing follows it. The report only keeps the
removals from passing for steps of a save, and closes their past (`master.state.trash.heirs`). If
such a move does not take place, the mover's saves that remove a file of the source end its shares
and close its past, until the report has expired.
"""

import stat
from collections.abc import Iterator
from typing import NamedTuple

from dfs.errors import Code, ignoring
from dfs.layout import PATH_MAX_BYTES, ROOT_INODE
from dfs.messages.common import Done
from dfs.messages.identities import OTHER_SHARD, ExpectCopyMove
from dfs.rules.levels import CLOSED_PAST
from dfs.rules.namespace import saves
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Inode, decode_entry, key, key_number
from dfs.rules.namespace.saves import GAP_NS
from dfs.rules.namespace.tables import DENTRIES
from master.state.files import name_index
from master.state.files.expiring_notes import ExpiringNotes
from master.state.identities import records as identities
from master.state.transaction import Transaction

COPYING_MAX_NS = 7 * 86_400 * 10**9
CLOCKS_DIFFER_NS = 10**9  # birth times are by a client's estimate of the leader's clock


class _Move(NamedTuple):
    uid: int
    destination: bytes  # a key of `dentries`
    replaces: int  # the inode that had this name before; 0 for none
    began_ns: int


class Copy(NamedTuple):
    """A copy, and its key in `dentries`."""

    at: bytes
    inode: Inode


_MOVES = ExpiringNotes(b"m", _Move, lasts_ns=COPYING_MAX_NS)  # by the source's inode
_DISPLACED = ExpiringNotes(b"d", int, lasts_ns=GAP_NS)  # the mover, by the inode that he replaces
# By `_mover`. It spares the removals of all other users the climb to the top of a move.
_MOVERS = ExpiringNotes(b"u", bool, lasts_ns=COPYING_MAX_NS)


def expect_copy_move(transaction: Transaction, command: ExpectCopyMove) -> Done:
    """See `ExpectCopyMove`."""
    destination = key(command.directory) + command.name
    present = _at(transaction, destination)
    replaces = present.inode.number if present else 0
    is_from_here = command.source != OTHER_SHARD
    if is_from_here:
        move = _Move(command.uid, destination, replaces, transaction.now_ns)
        _MOVES.put(transaction, key(command.source), move)
        if transaction.level >= CLOSED_PAST:
            _MOVERS.put(transaction, _mover(command.uid), True)
    if replaces and (not is_from_here or _is_other_file(transaction, command, replaces)):
        _DISPLACED.put(transaction, key(replaces), command.uid)
    return Done()


def _mover(uid: int) -> bytes:
    """An erasure takes the first number of a subject for an inode."""
    return key(0) + b"%d" % uid


def _is_other_file(transaction: Transaction, command: ExpectCopyMove, replaced: int) -> bool:
    """Whether the rename would have replaced a holder without being its save."""
    tables = transaction.tables
    version, source = identities.held_by(tables, replaced), find_inode(tables, command.source)
    if version is None or source is None:
        return False
    return identities.held_by(tables, source.number) is not None or not any(
        saves.is_new_version(
            name,
            command.name,
            born_ns=source.btime_ns,
            since_ns=version.since_ns,
            now_ns=transaction.now_ns,
        )
        for _, name in name_index.names_of(tables, source.number, 1)
    )


def is_displaced(transaction: Transaction, holder: int) -> bool:
    """Whether a holder loses its name to the copy of another file. That looks like a save."""
    return _DISPLACED.take(transaction, key(holder)) == transaction.uid


def is_expected(transaction: Transaction, source: int) -> bool:
    """Whether this very inode is being moved. It is much cheaper than `copy_of`."""
    return _MOVES.find(transaction, key(source)) is not None


def destination_of(transaction: Transaction, at: bytes, uid: int) -> bytes | None:
    """If this user has moved the very name `at` by a copy, return the copy's key in `dentries`."""
    with ignoring(Code.DISK):
        source = _at(transaction, at)
        move = _MOVES.find(transaction, key(source.inode.number)) if source else None
        copy = _top_of(transaction, move) if move and move.uid == uid else None
        if source and copy and _is_alike(copy.inode, source.inode):
            return copy.at
    return None


def copy_of(transaction: Transaction, at: bytes, source: Inode) -> Copy | None:
    """Return the copy of a file or directory whose name `at` is being removed; None for none."""
    # Removals are not always tried before they enter the log. A damaged row elsewhere must not
    # stop the masters.
    with ignoring(Code.DISK):
        copy = _in_destination(transaction, at, source.number)
        if copy is not None and _is_alike(copy.inode, source):
            return copy
    return None


def leaves_shard(transaction: Transaction, at: bytes, source: int) -> bool:
    """Whether the removal of the name `at` belongs to a move into another shard."""
    with ignoring(Code.DISK):
        move, _ = _move_above(transaction, at, source)
        return move is not None and key_number(move.destination) == OTHER_SHARD
    return False


def may_be_moved(transaction: Transaction, at: bytes, source: int) -> bool:
    """Whether the removal of the name `at` may end a move, even if `copy_of` finds no copy."""
    with ignoring(Code.DISK):
        if _MOVERS.find(transaction, _mover(transaction.uid)):
            moves = _moves_above(transaction, at, source)
            return any(_may_have_arrived(transaction, move) for move, _ in moves)
    return False


def _may_have_arrived(transaction: Transaction, move: _Move) -> bool:
    if key_number(move.destination) == OTHER_SHARD:
        return True
    top = _at(transaction, move.destination)
    return top is not None and top.inode.number != move.replaces


def _is_alike(copy: Inode, source: Inode) -> bool:
    """A mount may commit the copy's size only after the removal of the source."""
    has_same_type = stat.S_IFMT(copy.mode) == stat.S_IFMT(source.mode)
    return has_same_type and copy.size_bytes <= source.size_bytes and copy.number != source.number


def _in_destination(transaction: Transaction, at: bytes, number: int) -> Copy | None:
    """Descend the same names in a move's destination as in its source."""
    move, climbed = _move_above(transaction, at, number)
    found = _top_of(transaction, move) if move else None
    while found is not None and climbed:
        found = _at(transaction, key(found.inode.number) + climbed.pop())
    return found


def _move_above(
    transaction: Transaction, at: bytes, number: int
) -> tuple[_Move | None, list[bytes]]:
    return next(_moves_above(transaction, at, number), (None, []))


def _moves_above(
    transaction: Transaction, at: bytes, number: int
) -> Iterator[tuple[_Move, list[bytes]]]:
    """Climb to the tops of this user's moves, and yield each with the names on the way.

    Without the index, the names of directories are empty, and lead to no copy.
    """
    directory, name = key_number(at), at[8:]
    climbed: list[bytes] = []
    while len(climbed) < PATH_MAX_BYTES:
        move = _MOVES.find(transaction, key(number))
        if move is not None and move.uid == transaction.uid:
            yield move, list(climbed)
        above = name_index.names_of(transaction.tables, directory, 1)
        if not above and directory != ROOT_INODE and transaction.level >= CLOSED_PAST:
            inode = find_inode(transaction.tables, directory)
            above = ((inode.parent, b""),) if inode else ()
        if not above:
            break
        climbed.append(name)
        number = directory
        directory, name = above[0]


def _top_of(transaction: Transaction, move: _Move) -> Copy | None:
    """Return what is at the destination, if it was created right after the move began."""
    top = _at(transaction, move.destination)
    if top is None or top.inode.number == move.replaces:
        return None
    return top if -CLOCKS_DIFFER_NS <= top.inode.btime_ns - move.began_ns <= GAP_NS else None


def _at(transaction: Transaction, at: bytes) -> Copy | None:
    entry = transaction.tables.get(DENTRIES, at)
    inode = None if entry is None else find_inode(transaction.tables, decode_entry(entry)[0])
    return None if inode is None else Copy(at, inode)
