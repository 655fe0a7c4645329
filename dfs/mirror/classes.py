"""Matches the storage classes of two sites by name. Each site defines its own. Pure.

A mirror copies the classes without a key that it lacks (`master.mirror.classes`). What the source
encrypts must not be stored unencrypted, so for that the mirror needs an encrypted class of the same
name.
"""

from collections.abc import Mapping, Sequence

from dfs.errors import Code, Failure, printable
from dfs.messages.classes import StorageClass
from dfs.mirror.link import nonsense
from dfs.rules.namespace import site_rows
from dfs.rules.namespace.records import Inode
from dfs.rules.namespace.tables import INODES

UNMATCHED = 2**32 - 1  # no class has this number

ENCRYPTED = "-encrypted"  # ends the name of a match, if a class without a key has the name itself


def renumbered(at: bytes, value: bytes, numbers: Mapping[int, int]) -> bytes:
    """Return a row of the source with the mirror's numbers for its classes."""
    if site_rows.table_of(at) != INODES:
        return value
    inode = Inode.decode(0, value)
    inode.storage_class = numbers.get(inode.storage_class, UNMATCHED)
    if inode.home_class is not None:
        inode.home_class = numbers.get(inode.home_class)
    return inode.encode()


class ClassMatch:
    """`numbers` has the mirror's number for each class of the source that it can store."""

    def __init__(
        self, theirs: Sequence[tuple[int, str, bool]], ours: Sequence[StorageClass]
    ) -> None:
        by_name = {one.name.lower(): one for one in ours}
        self._names = {number: name for number, name, _ in theirs}
        self.numbers: dict[int, int] = {}
        for number, name, is_encrypted in theirs:
            stem = name.lower().removesuffix(ENCRYPTED)
            names = (name.lower(), *(stem + ENCRYPTED, stem) * is_encrypted, "standard")
            for match in filter(None, map(by_name.get, names)):
                if match.key or not is_encrypted:
                    self.numbers.setdefault(number, match.number)

    def own(self, at: bytes, value: bytes) -> bytes:
        """As `renumbered`. Raises CONFIG if the class has no match."""
        if site_rows.table_of(at) == INODES:
            number = Inode.decode(0, value).storage_class
            if number not in self._names:
                raise nonsense(f"a file of class {number}, which it does not have")
            if number not in self.numbers:
                name = printable(self._names[number][:64])
                text = f"the source encrypts files in the class {name}: create a class with that"
                text += " name and a key here (`dfs class create --key`)"
                raise Failure(Code.CONFIG, f"{text}, or {name}{ENCRYPTED} if the name is taken")
        return renumbered(at, value, self.numbers)
