"""Tracks when a program began to remove a directory, so that the trash can group a tree.

A program that removes a tree lists each directory before it empties it. So the directory had, at
that listing, exactly the names that go with it, whatever was removed a moment earlier.

Some programs list a directory again while they remove it: Samba to see that it is empty, Go after
each 1,024 names. Such a listing does not count. Neither does one of a directory that others have
emptied, as with `xargs rm -d`.

The answer is a hint: without it the masters go by the gaps between removals
(`master.state.trash.trees`). Callers that cannot be told apart give none: those outside of this pid
namespace, and the threads of the kernel's NFS server.
"""

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field

from fuse.callers.processes import process_of

THREADS_MAX, LISTINGS_MAX = 256, 512  # threads remembered; listings for each process
BUSY_NS = 10 * 10**9  # a program that has removed a name so recently is still removing
MANY = 256  # after this many removals, a new listing counts as a continuation
AHEAD_NS = 10 * 10**9  # a listing is dated at most this long before the next removal


@dataclass(slots=True)
class _Listing:
    at_ns: int
    removals: int  # the program's count of removals at the time of the listing


@dataclass(slots=True)
class _Program:
    listings: OrderedDict[int, _Listing] = field(default_factory=OrderedDict)  # the oldest first
    removals: int = 0
    removed_ns: int = 0


class Removals:
    """What the programs of one mount have listed and removed. `now_ns` is the client's clock."""

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self._programs: OrderedDict[int, _Program | None] = OrderedDict()  # by thread

    def listed(self, thread: int, directory: int, at_ns: int, *, is_empty: bool) -> None:
        """A program has begun to list a directory."""
        program = self._program(thread)
        if program is None:
            return
        before = program.listings.get(directory)
        is_at_it = before is not None and at_ns - program.removed_ns < BUSY_NS
        if before and is_at_it and program.removals - before.removals >= (1 if is_empty else MANY):
            return
        program.listings.pop(directory, None)
        if not is_empty:
            program.listings[directory] = _Listing(at_ns, program.removals)
        if len(program.listings) > LISTINGS_MAX:
            program.listings.popitem(last=False)

    def removing(self, thread: int) -> None:
        """A program is about to remove a name."""
        program = self._program(thread)
        if program is None or not program.listings:
            return
        program.removed_ns = now_ns = self._now_ns()
        for listing in reversed(program.listings.values()):
            if listing.removals < program.removals:
                break
            listing.at_ns = max(listing.at_ns, now_ns - AHEAD_NS)
        program.removals += 1

    def began_ns(self, thread: int, directory: int) -> int:
        """Return when the program has begun to remove a directory; 0 if that is unknown."""
        program = self._program(thread)
        listing = None if program is None else program.listings.get(directory)
        return 0 if listing is None else listing.at_ns

    def removed(self, thread: int, directory: int) -> None:
        """The directory is gone."""
        if (program := self._program(thread)) is not None:
            program.listings.pop(directory, None)

    def _program(self, thread: int) -> _Program | None:
        programs = self._programs
        if thread not in programs:
            process = process_of(thread)
            programs[thread] = programs.setdefault(process, _Program()) if process else None
            while len(programs) > THREADS_MAX:
                programs.popitem(last=False)
        programs.move_to_end(thread)
        return programs[thread]
