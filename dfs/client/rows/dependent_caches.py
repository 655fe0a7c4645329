"""The caches that are filled from the rows of `Leases`, such as a kernel's, as protocols."""

from collections.abc import Callable, Collection
from contextlib import AbstractContextManager
from typing import Protocol

from dfs.errors import Failure
from dfs.messages.operations import Operation
from dfs.messages.rows import Changing
from dfs.messages.sizes import NewSize

Chosen = Callable[[int], bool]  # whether a call concerns an inode


def every(_inode: int) -> bool:
    return True


class Attempt(Protocol):
    """An operation that keeps part of a cache locked while it waits for other clients."""

    def conflicts(self) -> bool:
        """Whether the cache has to invalidate something that the operation keeps locked."""

    def watched(self) -> AbstractContextManager[None]:
        """A block that is cancelled as soon as the operation conflicts."""

    def begin_again(self) -> Failure:
        """The Failure that has the caller repeat the operation.

        Raise it only if the operation has had no effect and will have none.
        """


class Caches(Protocol):
    """Caches that answer from rows without asking this client."""

    def attempt(self, operation: Operation) -> Attempt | None:
        """The operation for which this task is about to wait.

        None if it locks nothing in the caches, or cannot be repeated.
        """

    def holds(self, inode: int) -> bool:
        """Whether the caches may know anything of the inode, or of its names."""

    async def invalidate(self, changing: Collection[Changing]) -> None:
        """Return once the caches hold none of these rows.

        Must not wait for an operation that itself waits for this client.
        """

    def inodes(self) -> Collection[int]:
        """The inodes of which the caches may know anything."""

    def invalidate_all(self, chosen: Chosen = every) -> None:
        """Have the caches drop everything. Does not wait: what they hold has expired."""

    async def take_size(self, size: NewSize) -> bool:
        """Give the caches a file's new size. Returns whether they need the next one, too."""

    def doubt_sizes(self, chosen: Chosen = every) -> None:
        """Fetch the sizes of open files again: this client may have missed announcements."""


class NoCaches:
    """For a client without such caches, such as a command."""

    def attempt(self, operation: Operation) -> Attempt | None:
        return None

    def holds(self, inode: int) -> bool:
        return False

    async def invalidate(self, changing: Collection[Changing]) -> None:
        return None

    def inodes(self) -> Collection[int]:
        return ()

    def invalidate_all(self, chosen: Chosen = every) -> None:
        return None

    async def take_size(self, size: NewSize) -> bool:
        return False

    def doubt_sizes(self, chosen: Chosen = every) -> None:
        return None
