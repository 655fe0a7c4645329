"""Predicts which files are read next, from the reads so far and the cached listings.

Pure bookkeeping without I/O. Everything here is a hint: listings may be outdated or incomplete.
There are two patterns:
- In order: most of the files just before this one were read, in the order of the listing or of the
  names. The following ones are predicted, the more the longer this has gone on. A reader that has
  gone through several directories like that is expected in the next subdirectories and siblings.
- Shuffled: a good part of the directory was read in no order. Each further read predicts some of
  the rest. Long before that, their locations are worth asking for.

A file is predicted once for each pass through its directory.
"""

import stat
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from dfs.client.rows.cache import HeldRows
from dfs.config import ClientLimits

BEHIND = 4  # files before this one that decide whether it is read in order; one may be missing
SKIPPED_MAX = 64  # directories, links and empty files that are passed over in search of them
STEADY = 8  # after so many files in order, the first file of another directory is in order, too
SHUFFLED_MIN = 8  # files that are read in no order before anything is predicted
SHUFFLED_PART = 12  # one in so many files of the directory: the rest is predicted
LOCATED_PART = 64  # one in so many: the locations of the rest are asked for
WALKED_MIN = 2  # changes of directory in order, after which directories are predicted
NEAR_NAMES = 16  # among which the next directories are looked for
NEXT_DIRECTORIES = 2
DIRECTORY_WEIGHT = 8  # what a directory takes of memory, as a number of names


class Prediction(NamedTuple):
    to_fetch: Sequence[int] = ()
    to_locate: Sequence[int] = ()
    to_enter: Sequence[int] = ()  # directories


class _Order:
    """The inodes of a directory in one order."""

    def __init__(self, inodes: list[int]) -> None:
        self.inodes = inodes
        self.places = dict(zip(inodes, range(len(inodes)), strict=True))
        self.predicted = range(0)  # the places that the last reads have looked ahead to


class _Pass:
    """One pass of readers through a directory."""

    def __init__(self) -> None:
        self.orders: list[_Order] = []  # that of the listing first; made when they are needed
        self.names = 0  # how many the orders have
        self.read: set[int] = set()
        self.shuffled = 0  # reads that were in no order
        self.unfetched: Iterator[int] = iter(())
        self.unlocated: Iterator[int] = iter(())

    @property
    def weight(self) -> int:
        return DIRECTORY_WEIGHT + self.names

    def begin_again(self) -> None:
        self.read.clear()
        self.shuffled = 0
        self.arrange(self.orders)

    def arrange(self, orders: list[_Order]) -> None:
        self.orders = orders
        for order in orders:
            order.predicted = range(0)
        listing = orders[0].inodes if orders else []
        self.unfetched = (inode for inode in listing if inode not in self.read)
        self.unlocated = (inode for inode in listing if inode not in self.read)


class ReadPatterns:
    """Predicts about `limits.contents_along` files at a time."""

    def __init__(self, held: HeldRows, limits: ClientLimits) -> None:
        self._held = held
        self._at_once = limits.contents_along
        self._limits = limits
        self._passes: OrderedDict[int, _Pass] = OrderedDict()  # by directory, the oldest first
        self._weight = 0
        self._streak = 0  # rises with each read in order, and halves with any other
        self._last_directory = 0
        self._walked = 0  # changes of directory since the last read that was in no order

    @property
    def _most_names(self) -> int:
        return 2 * self._limits.leased_inodes

    def note(self, directory: int, inode: int, *, is_cached: bool) -> Prediction:
        """Note that a program begins to read the file."""
        current = self._pass_of(directory)
        if is_cached and inode in current.read:
            return Prediction()
        if inode in current.read or len(current.read) >= current.weight:
            current.begin_again()
        if current.read or self._streak >= STEADY:
            self._learn_orders(directory, current)
        current.read.add(inode)
        for order in current.orders:
            place = order.places.get(inode)
            if place is not None and self._is_in_order(current, order, place):
                return Prediction(
                    to_fetch=self._following(current, order, place),
                    to_enter=self._next_directories(directory, order, place),
                )
        return self._shuffled(current)

    def first_files(self, directory: int) -> list[int]:
        """Predict the beginning of a directory that was to be entered, and is listed now."""
        current = self._pass_of(directory)
        self._learn_orders(directory, current)
        if current.read or not current.orders:
            return []
        return current.orders[0].inodes[: self._at_once]

    def _pass_of(self, directory: int) -> _Pass:
        while self._passes and self._weight > self._most_names:
            self._weight -= self._passes.popitem(last=False)[1].weight
        if directory not in self._passes:
            self._passes[directory] = _Pass()
            self._weight += DIRECTORY_WEIGHT
        self._passes.move_to_end(directory)
        return self._passes[directory]

    def _learn_orders(self, directory: int, current: _Pass) -> None:
        """Sort the names again if there are many more, so that each is sorted only a few times."""
        names = self._held.count_names(directory)
        if current.names * 5 // 4 < names <= self._most_names - DIRECTORY_WEIGHT:
            listing = self._held.listed(directory)
            listed = [inode for _, inode in listing]
            by_name = [inode for _, inode in sorted(listing)]
            self._weight += names - current.names
            current.names = names
            current.arrange([_Order(listed), *([_Order(by_name)] if by_name != listed else [])])

    def _is_in_order(self, current: _Pass, order: _Order, place: int) -> bool:
        if place >= BEHIND and current.read.issuperset(order.inodes[place - BEHIND : place]):
            return True
        before = reversed(order.inodes[max(0, place - SKIPPED_MAX) : place])
        files = list(islice(self._with_data(current, before), BEHIND))
        read = len(current.read.intersection(files))
        is_start = read == len(files) and (read > 1 or self._streak >= STEADY)
        return is_start or read >= BEHIND - 1

    def _with_data(self, current: _Pass, inodes: Iterable[int]) -> Iterator[int]:
        for inode in inodes:
            row = None if inode in current.read else self._held.attributes(inode)
            if row is None or (stat.S_ISREG(row.mode) and row.size_bytes):
                yield inode

    def _following(self, current: _Pass, order: _Order, place: int) -> list[int]:
        """Keep between one and two steps ahead of the reader."""
        self._streak = min(self._streak + 1, 2 * max(STEADY, self._at_once))
        step = min(2 * self._streak, self._at_once)
        first = order.predicted.stop if place in order.predicted else place + 1
        if first - place > step:
            return []
        order.predicted = range(place - BEHIND, place + 1 + 2 * step)
        following = order.inodes[first : order.predicted.stop]
        return [inode for inode in following if inode not in current.read]

    def _next_directories(self, directory: int, order: _Order, place: int) -> list[int]:
        """Return those that a walk through the tree is about to enter, each only once."""
        has_moved = directory != self._last_directory
        self._last_directory = directory
        self._walked += has_moved
        if self._walked <= WALKED_MIN or (place % BEHIND and not has_moved):
            return []
        near = order.inodes[place + 1 : place + 1 + NEAR_NAMES]
        if len(near) < NEAR_NAMES and (parent := self._held.directory_of(directory)):
            above = self._pass_of(parent)
            self._learn_orders(parent, above)
            if above.orders and directory in above.orders[0].places:
                following = above.orders[0].places[directory] + 1
                near += above.orders[0].inodes[following : following + NEAR_NAMES]
        rows = (self._held.attributes(inode) for inode in near)
        directories = (row.inode for row in rows if row and stat.S_ISDIR(row.mode))
        new = [one for one in islice(directories, NEXT_DIRECTORIES) if one not in self._passes]
        for one in new:
            self._pass_of(one)
        return new

    def _shuffled(self, current: _Pass) -> Prediction:
        self._streak //= 2
        self._walked = 0
        current.shuffled += 1
        if current.shuffled < max(SHUFFLED_MIN, current.names // LOCATED_PART):
            return Prediction()
        is_good_part = current.shuffled >= current.names // SHUFFLED_PART
        return Prediction(
            to_fetch=list(islice(current.unfetched, self._at_once)) if is_good_part else (),
            to_locate=list(islice(current.unlocated, self._at_once)),
        )
