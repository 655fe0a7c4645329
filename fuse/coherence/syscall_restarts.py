"""Has the kernel restart system calls, so that it can invalidate names in their directories.

To invalidate a name the kernel takes the lock of its directory. The `unlink` (or `rename`, `mkdir`)
of a program holds that lock until this mount answers. The answer may have to wait for another
client, and that client may wait until this kernel has invalidated the name. So an operation that
waits, and has had no effect, is withdrawn and answered with ESTALE:
1. The kernel releases the lock, and restarts the system call once. The program does not notice.
2. Before the kernel takes the lock again, it asks for the directory's attributes, to check
   permissions. The mount answers once the names are invalidated (`until_invalidated`).
3. The second attempt is never answered with ESTALE, because the program would see that. This is not
   needed either: `kernel_cache` lets the kernel cache no names of the directory meanwhile.

The kernel does not restart calls of its own threads (an NFS server), nor bind(2) of a socket. These
are never withdrawn, so a recall that they block waits until the name expires in the kernel.
"""

import errno
import math
import stat
from collections.abc import Awaitable, Callable, Collection, Hashable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from types import MappingProxyType

import trio

from dfs.errors import Failure, os_failure
from dfs.messages.operations import MakeNode, Operation, RemoveDirectory, Rename, named
from dfs.runtime import Clock
from dfs.runtime.broadcast import Broadcast
from fuse.callers.killed_callers import is_of_kernel

REMEMBERED_S = 60.0  # seconds within which the kernel has restarted an operation
HELD_S = 5.0  # the longest delay of the GETATTR before a restart; names expire earlier
UNKNOWN_HELD_S = 0.02  # the same if the caller is not known, and may hold the lock

Request = list[int]  # a request, identified by the list object; its item is the thread that waits
Signature = tuple[type[Operation], tuple[tuple[int, tuple[bytes, ...]], ...]]


@dataclass(slots=True)
class _Refused:
    """An operation that was answered with ESTALE. `second` is the request that repeats it."""

    signature: Signature
    until: float
    second: Request | None = None


class Attempt:
    """An operation that a program waits for, and the directories that the kernel has locked."""

    __slots__ = ("_restarts", "directories", "signature", "thread")

    def __init__(
        self, restarts: Restarts, thread: int, words: Signature, directories: frozenset[int]
    ) -> None:
        self._restarts, self.thread, self.signature = restarts, thread, words
        self.directories = directories

    def conflicts(self) -> bool:
        """Whether the kernel has to invalidate names, but must wait for this operation."""
        return self._restarts.wants_any(self.directories)

    def watched(self) -> AbstractContextManager[None]:
        """A context that is cancelled as soon as the operation conflicts with a recall."""
        return self._restarts.watching(self.directories)

    def begin_again(self) -> Failure:
        """The exception that makes the kernel restart the call.

        Raise it only if the operation has had no effect, and will have none.
        """
        self._restarts.note(self)
        return os_failure(errno.ESTALE, "the kernel is to begin this operation again")


class Restarts:
    """The operations of one mount that may have to be restarted."""

    def __init__(
        self,
        clock: Clock,
        directory_at: Mapping[tuple[int, bytes], int],
        invalidate_attributes: Callable[[int], object],
        invalidate_names: Callable[[Collection[int]], Awaitable[None]],
        place_of: Mapping[int, tuple[int, bytes]] = MappingProxyType({}),
    ) -> None:
        """`directory_at`: the directories that the kernel knows, by name; `place_of` the reverse.

        The other two functions invalidate a directory's attributes or names.
        """
        self._clock, self._directory_at = clock, directory_at
        self._place_of = place_of
        self._invalidate_attributes, self._invalidate_names = (
            invalidate_attributes,
            invalidate_names,
        )
        # The request that this task handles.
        self.request: Callable[[], Request | None] = lambda: None
        # Thread that restarts an operation -> since when, and the directories that this locks.
        self._restarting: dict[int, tuple[float, frozenset[int]]] = {}
        self._wanted: dict[int, int] = {}  # directory -> number of recalls that wait for the kernel
        self._watched: dict[trio.CancelScope, frozenset[int]] = {}
        self._invalidated = Broadcast()  # fires whenever a recall has ended
        # Operations that were answered with ESTALE, oldest first, under both of their `_keys`.
        # Refused look-ups are here too, by thread, directory and name.
        self._again: dict[Hashable, _Refused] = {}
        # Directory -> until when threads are expected to ask for its attributes. For each thread:
        # the directories in which names have to be invalidated first. The kernel caches no
        # attributes of it.
        self.returning: dict[int, tuple[float, dict[int, frozenset[int]]]] = {}

    # -- the kernel has to invalidate names

    @contextmanager
    def wanting(self, directories: Collection[int]) -> Iterator[None]:
        """Cancel operations that lock these directories, whose names are being invalidated."""
        for directory in directories:
            self._wanted[directory] = self._wanted.get(directory, 0) + 1
        for scope, locked in self._watched.items():
            if not locked.isdisjoint(directories):
                scope.cancel()
        try:
            yield
        finally:
            for directory in directories:
                self._wanted[directory] -= 1
                if not self._wanted[directory]:
                    del self._wanted[directory]
            self._invalidated.notify_all()

    def wants_any(self, directories: frozenset[int]) -> bool:
        """Whether the kernel has to invalidate names of any of these directories now."""
        return not directories.isdisjoint(self._wanted)

    @contextmanager
    def watching(self, directories: frozenset[int]) -> Iterator[None]:
        """A context that is cancelled once the kernel has to invalidate names in these."""
        scope = trio.CancelScope()
        if self.wants_any(directories):
            scope.cancel()
        self._watched[scope] = directories
        try:
            with scope:
                yield
        finally:
            del self._watched[scope]

    # -- operations

    def attempt(self, operation: Operation) -> Attempt | None:
        """The operation of this task's request; None if it must not be answered with ESTALE.

        That is so for a second attempt, and if the kernel would not restart the call.
        """
        request = self.request()
        if request is None or (type(operation) is MakeNode and stat.S_ISSOCK(operation.mode)):
            return None
        directories = self._locked_by(operation)
        if not directories:
            return None
        signature = type(operation), tuple(named(operation).items())
        if self._is_second(request, signature) or is_of_kernel(request[0]):
            return None
        return Attempt(self, request[0], signature, directories)

    def _locked_by(self, operation: Operation) -> frozenset[int]:
        """The directories that the kernel locks for the operation.

        These are the ones that contain its names, and directories that are removed or moved.
        """
        places = [(where, name) for where, names in named(operation).items() for name in names]
        locked = {where for where, _ in places}
        if isinstance(operation, RemoveDirectory | Rename):
            locked.update(self._directory_at[at] for at in places if at in self._directory_at)
        return frozenset(locked)

    def _is_second(self, request: Request, signature: Signature) -> bool:
        """Whether this is the second attempt of an operation that was answered with ESTALE.

        A thread does one thing after the other, so its next request shows that the second attempt
        is over. That is not known for unknown callers. For these the same operation gets no ESTALE
        for a while.
        """
        if not self._again:
            return False
        now = self._clock.monotonic()
        self._forget_refusals(now)
        looked_up = ((request[0], where, name) for where, names in signature[1] for name in names)
        found = map(self._again.get, (*self._keys(request[0], signature), *looked_up))
        refused = next((one for one in found if one and one.until >= now), None)
        if refused is None:
            return False
        if refused.second is None:
            refused.second = request
            self._has_returned(request[0], refused.signature)
        elif refused.second is not request and request[0]:
            refused.until = -math.inf
            return False
        return True

    def _keys(self, thread: int, signature: Signature) -> tuple[Hashable, Hashable]:
        """A call by the inodes of its directories, and by their paths.

        The kernel walks the path again. Meanwhile another client may have renamed a directory, or
        replaced it.
        """
        kind, places = signature
        by_path = tuple((self._path_of(directory), names) for directory, names in places)
        return (thread, signature), (thread, kind, by_path)

    def _path_of(self, directory: int) -> tuple[int, tuple[bytes, ...]]:
        """The highest known ancestor, and the names from the directory up to it."""
        names: dict[int, bytes] = {}
        while directory in self._place_of and directory not in names:  # old places may form a cycle
            parent, names[directory] = self._place_of[directory]
            directory = parent
        return directory, tuple(names.values())

    def _forget_refusals(self, now: float) -> None:
        while self._again and next(iter(self._again.values())).until < now:
            del self._again[next(iter(self._again))]

    def awaits(self, directory: int) -> bool:
        """Whether a second attempt may lock the directory. It could not yield to a recall."""
        if self._restarting:
            self._forget_old_restarts()
        return any(directory in locked for _, locked in self._restarting.values())

    def _forget_old_restarts(self) -> None:
        since = self._clock.monotonic() - HELD_S
        self._restarting = {t: one for t, one in self._restarting.items() if one[0] > since}

    def note_done(self, thread: int) -> None:
        """The thread has made a name, so its second attempt is over.

        Other operations count as restarting for `HELD_S`. So do those of unknown callers.
        """
        if thread:
            self._restarting.pop(thread, None)

    def _has_returned(self, thread: int, signature: Signature) -> None:
        """Stop delaying the thread's GETATTRs: it has restarted its call and may hold the lock."""
        for directory in named_in(signature):
            self._take_out(directory, thread)

    def note(self, attempt: Attempt) -> None:
        """Note that this attempt is answered with ESTALE."""
        now = self._clock.monotonic()
        self._forget_refusals(now)
        refused = _Refused(attempt.signature, until=now + REMEMBERED_S)
        for key in self._keys(attempt.thread, attempt.signature):
            self._again.pop(key, None)
            self._again[key] = refused
        self._forget_old_restarts()
        _, locked = self._restarting.get(attempt.thread, (now, frozenset[int]()))
        self._restarting[attempt.thread] = now, locked | attempt.directories
        for directory in named_in(attempt.signature):
            self._expect(attempt.thread, directory, attempt.directories)

    def _expect(self, thread: int, directory: int, locked: frozenset[int]) -> None:
        """Have the thread ask for the directory's attributes when it restarts its call."""
        self._invalidate_attributes(directory)
        _, threads = self.returning.get(directory, (0.0, {}))
        self.returning[directory] = self._clock.monotonic() + HELD_S, {**threads, thread: locked}

    def refuse_look_up(self, thread: int, directory: int, name: bytes) -> Failure:
        """The exception that restarts the call. Its operation on that name is a second attempt."""
        now = self._clock.monotonic()
        self._forget_refusals(now)
        self._again.pop((thread, directory, name), None)
        self._again[thread, directory, name] = _Refused((Rename, ()), until=now + REMEMBERED_S)
        self._expect(thread, directory, frozenset())
        return os_failure(errno.ESTALE, "the kernel is to look up its names again")

    # -- the kernel's GETATTR before the restart

    async def until_invalidated(self, directory: int, thread: int) -> None:
        """Called when a thread asks for the directory's attributes.

        If the thread is about to restart an operation, return when the kernel has invalidated the
        names that it has to. The recall that wanted this may have given up meanwhile, and will come
        again.
        """
        directories = self._take_out(directory, thread)
        if directories is None:
            return
        with self._clock.move_on_after(HELD_S if thread else UNKNOWN_HELD_S):
            while self.wants_any(directories):
                await self._invalidated.wait()
            await self._invalidate_names(directories)

    def _take_out(self, directory: int, thread: int) -> frozenset[int] | None:
        """Stop expecting the thread's GETATTR of this directory.

        Returns the directories in which names have to be invalidated first; None if it was not
        expected.
        """
        until, threads = self.returning.get(directory, (0.0, {}))
        directories = threads.pop(thread, None)
        if not threads or until < self._clock.monotonic():
            self.returning.pop(directory, None)
        return directories


def named_in(words: Signature) -> tuple[int, ...]:
    """The directories in which the operation names something."""
    return tuple(directory for directory, names in words[1] if names)
