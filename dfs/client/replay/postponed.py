"""The entries of a replay that wait for space, and what has to wait behind them: rule J19.

They keep their order among each other, so no name gets ahead of its file's data (C4). All other
entries overtake them. This module does no I/O.
"""

import errno
import stat
from collections.abc import Collection, Mapping

from msgspec.structs import replace

from dfs.client.replay.journal import Change, Entry, Write
from dfs.messages import operations as ops

Name = tuple[int, bytes]  # in a directory
_NUMBERS = ("inode", "parent", "new_parent")  # the fields of operations that name inodes


def names_of(operation: ops.Operation) -> list[Name]:
    return [(inode, name) for inode, names in ops.named(operation).items() for name in names]


def subjects_of(entry: Entry) -> list[int]:
    """The inodes that an entry writes, makes, moves, removes or changes."""
    if isinstance(entry, Write):
        return [entry.inode]
    found = [row.number for row in entry.found if row is not None]
    own = entry.numbered.number, getattr(entry.numbered.operation, "inode", 0)
    return [*found, *filter(None, own)]


def renumbered(entry: Entry, numbers: Mapping[int, int]) -> Entry:
    """Return the entry with the present numbers of the inodes that it names."""

    def present(number: int) -> int:
        while number in numbers:
            number = numbers[number]
        return number

    if isinstance(entry, Write):
        entry.inode = present(entry.inode)
        return entry
    operation = entry.numbered.operation
    fields = {at: present(getattr(operation, at)) for at in _NUMBERS if hasattr(operation, at)}
    found = tuple(row and replace(row, number=present(row.number)) for row in entry.found)
    return Change(replace(entry.numbered, operation=replace(operation, **fields)), found)


class Postponed:
    """The entries that one attempt has postponed."""

    def __init__(self) -> None:
        self.entries: list[Entry] = []
        self.errno = errno.ENOSPC  # or EDQUOT, as the last refusal had it
        self.inodes: set[int] = set()  # that are not whole, or not made
        self.directories: set[int] = set()  # that have names which wait, or wait themselves
        self._names: set[Name] = set()
        self._named: set[int] = set()  # inodes that get or lose such a name

    def add(self, entry: Entry) -> None:
        self.entries.append(entry)
        subjects = set(subjects_of(entry))
        if not isinstance(entry, Write):
            names = names_of(entry.numbered.operation)
            self._names.update(names)
            self._named.update(subjects if names else ())
            directories = {row.number for row in entry.found if row and stat.S_ISDIR(row.mode)}
            self.directories.update(directories, (directory for directory, _ in names))
            subjects -= directories  # or their files could not be removed to make room
        self.inodes |= subjects

    def holds_back(self, entry: Entry) -> bool:
        """Whether a later entry has to wait behind these."""
        if not self.entries:
            return False
        if isinstance(entry, Write):
            return entry.inode in self.inodes
        subjects = subjects_of(entry)
        is_about_directory = not self.directories.isdisjoint(subjects)
        return is_about_directory or self.concerns(entry.numbered.operation, subjects)

    def concerns(self, operation: ops.Operation, subjects: Collection[int]) -> bool:
        """Whether an operation on these inodes depends on what waits.

        A file can be removed while only its contents wait.
        """
        if not self._names.isdisjoint(names_of(operation)):
            return True
        inodes = self._named if type(operation) is ops.Unlink else self.inodes
        return not inodes.isdisjoint((*subjects, *ops.named(operation)))
