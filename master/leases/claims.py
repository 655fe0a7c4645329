"""Checks that a session owns every inode that it says it has changed.

Clients and masters run the same rules, so the resulting rows are sound in any case. But other
clients may cache these rows, and only the lease table knows which. A faulty or lying client must
not change rows that others have leases on. Pure, over tables.
"""

from collections.abc import Callable, Iterable, Iterator

from dfs.messages.metadata import Numbered
from dfs.messages.operations import CREATING, Operation, named, reassigns
from dfs.rules.namespace.records import NUMBER_END, decode_entry, key
from dfs.rules.namespace.tables import DENTRIES, INODES, Readable


def first_violation(
    tables: Readable, operations: Iterable[Numbered], is_own: Callable[[int], bool]
) -> str:
    """The first change that the session had no right to make, in words; "" if there is none."""
    created: set[int] = set()
    for numbered in operations:
        operation = numbered.operation
        touched = named(operation)
        if not touched or reassigns(operation):
            return f"{type(operation).__name__} is for the leader to decide"
        for inode in (*touched, *_led_to(tables, operation, touched)):
            if inode not in created and not is_own(inode):
                return f"{type(operation).__name__} changes inode {inode}, which it does not own"
        if isinstance(operation, CREATING):
            if not _is_free(tables, numbered.number):
                return f"{type(operation).__name__} makes inode {numbered.number}, which is there"
            created.add(numbered.number)
    return ""


def _is_free(tables: Readable, number: int) -> bool:
    """Whether a new inode can have that number."""
    return 0 < number < NUMBER_END and tables.get(INODES, key(number)) is None


def _led_to(
    tables: Readable, operation: Operation, names: dict[int, tuple[bytes, ...]]
) -> Iterator[int]:
    """The inodes whose names are removed or replaced, as far as these names are committed.

    A name that an earlier operation of the batch has set was checked there.
    """
    if isinstance(operation, CREATING):
        return
    for directory, found in names.items():
        for name in found:
            entry = tables.get(DENTRIES, key(directory) + name)
            if entry is not None:
                yield decode_entry(entry)[0]
