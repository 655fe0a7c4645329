"""Decides which changes of names pass a file's identity to another inode.

A rename keeps the inode, and so the identity. A new inode gets it in these cases:

1. It replaces the holder, and is a new version (`dfs.rules.namespace.saves`) or a restored one.
2. The holder was deleted, or moved to a backup name, and the same program creates it again.
3. The same, but the holder has another extension meanwhile. It passes once that is deleted.
4. It is the copy in a move between volumes (`master.state.files.copy_moves`).

The user must be allowed to write the old file and to read the new one. Otherwise he could change
what a link shows, or rename a secret into a share. What a person deletes or moves by hand in a
gateway (`Keep`) is never a step of a save. An inode that holds an identity is no new version.
Of several hard links, only one can be saved over (`Version`).
"""

import stat
from typing import NamedTuple

from dfs.messages.common import Credentials
from dfs.rules.namespace import saves
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.permissions import READ, WRITE, may, owns
from dfs.rules.namespace.records import Inode, decode_entry, key, key_number
from dfs.rules.namespace.rows import Changes
from dfs.rules.namespace.tables import DENTRIES, INODES
from master.state.commands import RestoreName
from master.state.files import copy_moves, name_index
from master.state.files.expiring_notes import ExpiringNotes
from master.state.identities import records
from master.state.identities.records import Version
from master.state.old_levels import SPEED
from master.state.snapshots.past import is_named
from master.state.transaction import Transaction
from master.state.trash import records as trash

Program = tuple[int, int]  # session and user
LINKS_MAX = 256  # of one file in one directory, that are compared


class _Vacancy(NamedTuple):
    """A name that a holder has left. That inode may be freed before the new one is created."""

    program: Program
    holder: int
    owner: int
    version: Version


class _Successor(NamedTuple):
    """The inode that has taken the name which a holder has left."""

    program: Program
    inode: int
    at: bytes


_VACANCIES = ExpiringNotes(b"v", _Vacancy, lasts_ns=saves.GAP_NS)  # by the key in `dentries`
_SUCCESSORS = ExpiringNotes(b"s", _Successor, lasts_ns=saves.GAP_NS)  # by the holder's inode


def follow(transaction: Transaction, changes: Changes) -> None:
    """Add the rows of identities to an operation's changes, which are not written yet."""
    if DENTRIES in changes and records.are_in_use(transaction.tables):
        caller = getattr(transaction.operation, "caller", None)
        if caller is not None:
            _Step(transaction, changes, caller).follow()


class _Step:
    """The names that one operation changes. The index of names has them already."""

    def __init__(self, transaction: Transaction, changes: Changes, caller: Credentials) -> None:
        self._transaction, self._tables = transaction, transaction.tables
        self._changes = changes
        self._caller = caller
        self._program = transaction.sender, transaction.uid
        self._left: dict[int, bytes] = {}  # by inode, its key in `dentries`
        self._arrived: dict[int, bytes] = {}
        for at, after in changes[DENTRIES].items():
            if before := self._inode_at(at):
                self._left[before] = at
            if after is not None:
                self._arrived[decode_entry(after)[0]] = at

    def follow(self) -> None:
        for number, at in self._left.items():
            if version := records.held_by(self._tables, number):
                self._leave(self._changed(number), at, version)
        for number, at in self._arrived.items():
            self._arrive(number, at)

    # -- a holder leaves a name

    def _leave(self, holder: Inode, at: bytes, version: Version) -> None:
        if new_place := self._arrived.get(holder.number):
            if holder.nlink > 1 and self._is_other_link(holder.number, at, version):
                return
            cookie = 0
            if holder.nlink > 1 and self._transaction.level >= SPEED:
                _, cookie = decode_entry(self._changes[DENTRIES][new_place] or b"")
            self._give(holder.number, new_place, version, cookie)
        elif self._changes[DENTRIES][at] is not None:
            return  # it is replaced: `_arrive` decides
        elif holder.nlink or self._pass_on_removal(holder, at, version):
            return
        is_displaced = copy_moves.is_displaced(self._transaction, holder.number)
        if not self._transaction.keep and not is_displaced and self._may_save(holder):
            vacancy = _Vacancy(self._program, holder.number, holder.uid, version)
            _VACANCIES.put(self._transaction, at, vacancy)

    def _pass_on_removal(self, holder: Inode, at: bytes, version: Version) -> bool:
        """Cases 3 and 4. Returns whether the identity has passed, or ends with a move."""
        if copy_moves.leaves_shard(self._transaction, at, holder.number):
            return True
        if copy := copy_moves.copy_of(self._transaction, at, holder):
            self._give(copy.inode.number, copy.at, version)
            return True
        successor = _SUCCESSORS.take(self._transaction, key(holder.number))
        if successor is None or successor.program != self._program:
            return False
        is_there = self._inode_at(successor.at) == successor.inode
        if not is_there or records.held_by(self._tables, successor.inode):
            return False
        self._give(successor.inode, successor.at, version)
        return True

    # -- an inode gets a name

    def _arrive(self, number: int, at: bytes) -> None:
        vacancy = _VACANCIES.take(self._transaction, at)
        replaced = self._inode_at(at)
        if records.held_by(self._tables, number):
            return
        if replaced and replaced not in self._arrived:
            self._replace(number, at, replaced)
        elif self._is_restored_in_place():
            self._revive(number, at)
        elif vacancy is not None and vacancy.program == self._program:
            self._fill(number, at, vacancy)

    def _replace(self, number: int, at: bytes, replaced: int) -> None:
        """Case 1."""
        version = records.held_by(self._tables, replaced)
        if version is None:
            return
        old, new = self._changed(replaced), self._changed(number)
        is_other_link = old.nlink > 0 and self._is_other_link(replaced, at, version)
        if is_other_link or not self._may_save(old) or not self._may_publish(new):
            return
        if isinstance(restore := self._transaction.operation, RestoreName):
            is_save = not self._was_deleted_by_hand(restore)
        else:
            is_save = self._is_upload(number) or self._is_new_version(new, at, version, old.uid)
        # The web gateway moves without a hidden name, so its uploads are always saves.
        is_displaced = (
            copy_moves.is_displaced(self._transaction, replaced) and not self._transaction.keep
        )
        if is_save and not is_displaced:
            self._give(number, at, version)

    def _fill(self, number: int, at: bytes, vacancy: _Vacancy) -> None:
        """Cases 2 and 3. Uploads replace in one step, so one after a removal is another file."""
        new, version = self._changed(number), vacancy.version
        if self._is_upload(number) or not self._may_publish(new):
            return
        has_passed = records.holder_of(self._tables, version.identity) not in (0, vacancy.holder)
        if has_passed or not self._is_new_version(new, at, version, vacancy.owner):
            return
        names = [name for _, name in name_index.names_of(self._tables, vacancy.holder, 1)]
        if not is_named(self._tables, vacancy.holder) or any(map(saves.is_temporary, names)):
            self._give(number, at, version)
        elif any(saves.may_be_backup(name, at[8:]) for name in names):
            successor = _Successor(self._program, number, at)
            _SUCCESSORS.put(self._transaction, key(vacancy.holder), successor)

    def _revive(self, number: int, at: bytes) -> None:
        """An earlier version of a deleted file comes back as that file."""
        version = records.version_of(self._tables, number)
        if version is not None:
            holder = records.holder_of(self._tables, version.identity)
            if not is_named(self._tables, holder):
                self._give(number, at, version)

    # -- questions

    def _is_other_link(self, holder: int, at: bytes, version: Version) -> bool:
        """Whether the identity belongs to another name of its holder than the one that it loses."""
        if key_number(at) != version.directory:
            return True
        if self._transaction.level < SPEED:
            return False
        ranks = {}
        for name in (
            at[8:],
            *name_index.names_in(self._tables, holder, version.directory, LINKS_MAX),
        ):
            entry = self._tables.get(DENTRIES, at[:8] + name)
            inode, cookie = (0, 0) if entry is None else decode_entry(entry)
            if inode == holder:  # and not only after this operation
                ranks[name] = saves.is_temporary(name), cookie != version.cookie, cookie
        return ranks[at[8:]] != min(ranks.values())

    def _may_save(self, old: Inode) -> bool:
        return stat.S_ISREG(old.mode) and (owns(old, self._caller) or may(old, self._caller, WRITE))

    def _may_publish(self, new: Inode) -> bool:
        return stat.S_ISREG(new.mode) and (owns(new, self._caller) or may(new, self._caller, READ))

    def _is_upload(self, number: int) -> bool:
        """Whether a gateway or a command has written it (`dfs.files.replacing`)."""
        return self._left.get(number, b"")[8:].startswith(HIDDEN)

    def _is_new_version(self, new: Inode, at: bytes, version: Version, owner: int) -> bool:
        if self._transaction.keep or new.uid not in (self._caller.uid, owner):
            return False
        if self._tables.get(INODES, key(new.number)) is None:
            return True  # this operation creates it
        return saves.is_new_version(
            self._left.get(new.number, b"")[8:],
            at[8:],
            born_ns=new.btime_ns,
            since_ns=version.since_ns,
            now_ns=self._transaction.now_ns,
        )

    def _is_restored_in_place(self) -> bool:
        restore = self._transaction.operation
        if not isinstance(restore, RestoreName):
            return False
        return (restore.directory, restore.name) == (restore.to_directory, restore.to_name)

    def _was_deleted_by_hand(self, restore: RestoreName) -> bool:
        lost = trash.find(self._tables, trash.key_of(restore.directory, restore.name, restore.id))
        return lost is not None and lost.is_deleted

    # -- rows

    def _inode_at(self, at: bytes) -> int:
        """Return the inode that had a name before this operation; 0 for none."""
        entry = self._tables.get(DENTRIES, at)
        return 0 if entry is None else decode_entry(entry)[0]

    def _changed(self, number: int) -> Inode:
        """Return an inode that gains or loses a name, as it is afterwards."""
        return Inode.decode(number, self._changes[INODES][key(number)] or b"")

    def _give(self, number: int, at: bytes, version: Version, cookie: int = 0) -> None:
        placed = version._replace(directory=key_number(at), cookie=cookie)
        records.give(self._tables, self._changes, number, placed)
