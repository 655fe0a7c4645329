"""Lets the kernel use a directory again that was removed through this mount, and then restored.

The kernel marks its inode of a removed directory as dead, and keeps it while a program has the
directory open. A restore brings back the same inode number. So answers then have another generation
number, for which the kernel makes a new inode. A generation lasts until the kernel has forgotten
the number.
"""

from collections.abc import Callable


class Generations:
    """`numbers` has the generations above 0, by inode. `on_change` gets inode and generation."""

    def __init__(self) -> None:
        self.numbers: dict[int, int] = {}
        self.on_change: Callable[[int, int | None], None] = lambda _inode, _generation: None

    def removed(self, directory: int) -> None:
        """The kernel is about to mark the directory as dead."""
        self.numbers[directory] = self.numbers.get(directory, 0) + 1
        self.on_change(directory, self.numbers[directory])

    def forgotten(self, inode: int) -> None:
        if self.numbers.pop(inode, None) is not None:
            self.on_change(inode, None)
