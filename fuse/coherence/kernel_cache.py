"""Decides what the kernel may cache and for how long, and invalidates it on a recall.

The kernel caches names (absent ones, too), attributes and pages. It may do so as long as this
client may answer from the rows behind them (`docs/internals/leases.md`), and a little less, since
it reads the clock later. Every answer with a name or attributes goes through this module. So the
mount knows what the kernel has cached, and a recall concerns nothing else.

Names: to invalidate one, the kernel takes the lock of its directory. An operation of this mount may
hold that lock while it waits for the cluster. Such an operation is restarted
(`fuse.coherence.syscall_restarts`). No recall waits longer than the name may be cached. Once other
clients have changed names in a directory, the kernel may cache none of its names for a while
(`fuse.coherence.contested`). It asks the mount each time, and there is nothing to invalidate.

Pages: a recall waits until the kernel shows none of them (`fuse.coherence`).

Attributes are invalidated at once. If a reply is still in flight, the kernel does not know the
inode yet, so the FUSE notification is repeated until it does. The kernel would also cache the reply
to a LINK, or before Linux 6.16 to a SETATTR, that an invalidation has overtaken. So those replies
have a timeout of zero.
"""

import errno
import math
import stat
from collections import deque
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress

import msgspec
import pyfuse3
import trio

from dfs.client.rows.dependent_caches import Chosen, every
from dfs.config import Mount
from dfs.errors import Code, Failure
from dfs.messages.common import Attributes
from dfs.messages.operations import Operation, SetAttributes
from dfs.messages.rows import Changing
from dfs.messages.sizes import NewSize
from dfs.rules.namespace.snapshot_inodes import HISTORY, SNAPSHOTS
from dfs.runtime import Env
from fuse.backend import Backend
from fuse.coherence.cached_acls import CachedAcls
from fuse.coherence.contested import Contested
from fuse.coherence.files import CachedFile, CachedFiles
from fuse.coherence.generations import Generations
from fuse.coherence.invalidation import InvalidateInode, InvalidateName, Invalidation, Kernel
from fuse.coherence.notices import Notices, Sender
from fuse.coherence.sizes import Sizes
from fuse.coherence.syscall_restarts import Attempt, Restarts
from fuse.coherence.threads import NoticeThreads
from fuse.coherence.write_calls import UNKNOWN
from fuse.handlers.entries import entry_of
from fuse.kernel import is_at_least

MARGIN_S = 0.5  # the kernel may start a cache timeout this much later than the mount
MOVED_S = 0.1  # seconds to wait until the old name of a moved directory is invalidated
IN_FLIGHT_S = 0.05  # seconds within which the kernel may not have read an answer yet
AGAIN_S = 0.001  # seconds until an invalidation is repeated because a reply was still in flight
EXPIRED_MAX = 4096  # expired entries that `_attributes` may hold before it is pruned
_CHECKS_SETATTR = (6, 16)  # the kernel's release


class KernelCache:
    """The kernel's caches of one mount. Implements `dfs.client.rows.dependent_caches.Caches`."""

    def __init__(
        self,
        env: Env,
        config: Mount,
        backend: Backend,
        kernel: Kernel,
        sender: Sender | None = None,
    ) -> None:
        """`sender` sends the notices about open files; by default in threads, through `kernel`."""
        self._clock, self._config, self._backend, self._kernel = env.clock, config, backend, kernel
        self.names = Invalidation(env, config.invalidation_queue, kernel)
        self.pages = Invalidation(env, config.invalidation_queue, kernel)  # for attributes only
        self.files = CachedFiles(Notices(env.clock, sender or NoticeThreads(kernel)))
        self._known_sizes = self.files.sizes
        # directory -> name -> when it expires (monotonic)
        self._names: dict[int, dict[bytes, float]] = {}
        self._in_turn: deque[tuple[float, int, bytes]] = deque()
        # Names that lead to directories -> since when an answer with them may be in flight.
        self._of_directories: dict[tuple[int, bytes], float] = {}
        self._contested = Contested()
        self.uncached = (
            0  # the kernel may not cache names in this directory: see `fuse.handlers.root`
        )
        # Whether a directory is *closed*: the mount checks each look-up in it itself. See
        # `fuse.callers.mapped_users`.
        self.is_closed: Callable[[int], bool] | None = None
        self._attributes: dict[int, float] = {}  # inode -> when its attributes expire
        self._attributes_max = EXPIRED_MAX  # from so many on, expired ones are dropped
        self.acls = CachedAcls(env.clock, self.files.start_soon, self._invalidate_acls)
        self._is_over = False
        self._checks_setattr = is_at_least(_CHECKS_SETATTR)
        self._lookups: dict[
            int, int
        ] = {}  # inode -> number of answers that named it (its lookup count)
        # directory -> the name under which the kernel knows it
        self._places: dict[int, tuple[int, bytes]] = {}
        # the reverse: name -> the directory that it led to last
        self._at: dict[tuple[int, bytes], int] = {}
        self._were: dict[int, Attributes] = {}  # directory -> its attributes in the last answer
        self.generations = Generations()
        self.links_before_removal: dict[int, list[int]] = {}  # see `fuse.coherence.name_races`
        self.sizes = Sizes(env.clock, backend, self.files)
        self.restarts = Restarts(
            env.clock,
            self._at,
            self._invalidate_attributes,
            self._invalidate_names_of,
            self._places,
        )
        # Files without capabilities. Nobody can add one without a recall from this mount.
        self.without_capability: set[int] = set()

    def mount_is_over(self) -> None:
        """Record the unmount. The kernel caches nothing now, even while data is being flushed."""
        self._is_over = True

    def cached_names(self) -> int:
        """The number of names that the kernel may have cached."""
        self._drop_old(self._clock.monotonic())
        return sum(map(len, self._names.values()))

    # -- answers to the kernel

    def attributes(
        self, attributes: Attributes, *, of_setattr: bool = False
    ) -> pyfuse3.EntryAttributes:
        """An inode's attributes for the kernel, with the time for which it may cache them."""
        is_unchecked = of_setattr and not self._checks_setattr
        trust_s = 0.0 if is_unchecked else self._backend.trust_s(attributes.inode)
        return self._attributes_at(self._clock.monotonic(), attributes, trust_s)

    def _attributes_at(
        self, now: float, attributes: Attributes, trust_s: float
    ) -> pyfuse3.EntryAttributes:
        entry, inode = entry_of(attributes), attributes.inode
        size_bytes = attributes.size_bytes
        if inode in self._known_sizes.before_append:
            size_bytes = entry.st_size = self._known_sizes.shown(inode, size_bytes)
            trust_s = 0.0
        self._known_sizes.note(inode, size_bytes)
        if file := self.files.get(inode):
            file.rights.note(attributes)
        if inode in self.generations.numbers:
            entry.generation = self.generations.numbers[inode]
        if inode in self.links_before_removal:
            entry.st_nlink = max(attributes.nlink, *self.links_before_removal[inode])
            return entry
        if inode in self.restarts.returning or _loses_set_id_bits(attributes.mode):
            return entry
        if self.is_closed is not None and self.has_names_though_closed(inode):
            return entry  # so the kernel asks for attributes before it uses these names
        timeout_s = self._allowed(trust_s)
        if timeout_s:
            entry.attr_timeout = timeout_s
            self._attributes[inode] = now + timeout_s + MARGIN_S
            if len(self._attributes) > self._attributes_max:
                self._drop_expired(now)
        return entry

    def note_acl(self, inode: int) -> None:
        """Record that the kernel is about to get one of the inode's ACLs."""
        if self._backend.trust_s(inode):
            self.acls.add(inode)
        else:
            self._invalidate_acls(inode)  # then the kernel does not keep this answer

    def _invalidate_acls(self, inode: int) -> None:
        if not self._is_over:
            with suppress(OSError):  # the mount is ending
                self._invalidate_attributes(inode)

    def _drop_expired(self, now: float) -> None:
        """Drop the inodes whose attributes the kernel trusts no more."""
        self._attributes = {i: until for i, until in self._attributes.items() if until > now}
        self._attributes_max = 2 * len(self._attributes) + EXPIRED_MAX

    def entry(
        self, directory: int, name: bytes, attributes: Attributes, *, listed: bool = False
    ) -> pyfuse3.EntryAttributes:
        """Build the reply that a name leads to this inode, and raise its lookup count.

        If the answer is a listing, or if the name is new to the kernel, it holds the directory's
        lock until it has read the answer.
        """
        now, most_s = self._clock.monotonic(), self._config.kernel_trust_names_s
        trust_s, trust_inode_s = self._backend.trust_entry_s(directory, name, attributes.inode)
        entry = self._attributes_at(now, attributes, trust_inode_s)
        timeout_s = self._name_timeout_s(directory, name, now, trust_s, most_s)
        if timeout_s:
            entry.entry_timeout = timeout_s
        self.known(attributes.inode)
        file = self.files.get(attributes.inode)
        if file and file.may_be_amid_write(entry.st_size, UNKNOWN):  # see `Sizes._with_parts`
            self._invalidate_attributes(file.inode)  # so the kernel ignores those of this answer
        if stat.S_ISDIR(attributes.mode):
            is_locked = listed or self._places.get(attributes.inode) != (directory, name)
            self._put(attributes.inode, (directory, name))
            self._were[attributes.inode] = attributes
            if timeout_s:
                self._of_directories[directory, name] = -math.inf if is_locked else now
        return entry

    def had_directory(self, directory: int, name: bytes) -> bool:
        """Whether the kernel was told that the name leads to a directory that it still knows."""
        return (directory, name) in self._at

    def has_moved(self, directory: int, name: bytes, inode: int) -> bool:
        """Whether the inode is a directory that the kernel knows under another name."""
        old = self._places.get(inode)
        return old is not None and old != (directory, name)

    async def moved(self, directory: int, name: bytes, inode: int) -> None:
        """Invalidate the old name of a directory that the kernel is about to find under a new one.

        Otherwise the kernel would answer ESTALE if a rename is in progress. The old name stays if
        it leads to another directory by now, since programs may work in that one.
        """
        old = self._places[inode]
        is_left = self._at.get(old) == inode
        self._put(inode, (directory, name))
        if is_left:
            await self._until_invalidated(InvalidateName(*old), MOVED_S)

    def _put(self, inode: int, place: tuple[int, bytes]) -> None:
        """Note the name under which the kernel knows the directory from now on."""
        if self._places.get(inode) != place:
            self._take_away(inode)
            self._places[inode] = place
        self._at[place] = inode

    def _take_away(self, inode: int) -> None:
        """Remove the name under which the kernel knew the directory, if any."""
        place = self._places.pop(inode, None)
        if place is not None and self._at.get(place) == inode:
            del self._at[place]

    def absent(self, directory: int, name: bytes) -> pyfuse3.EntryAttributes | None:
        """Build a negative entry for the name; None if the kernel may not cache one."""
        now, most_s = self._clock.monotonic(), self._config.kernel_trust_absent_s
        trust_s = self._backend.trust_name_s(directory, name)
        timeout_s = self._name_timeout_s(directory, name, now, trust_s, most_s)
        if not timeout_s:
            return None
        entry = pyfuse3.EntryAttributes()
        entry.st_ino = pyfuse3.InodeT(0)
        entry.entry_timeout = timeout_s
        return entry

    def known(self, inode: int) -> None:
        """Raise the inode's lookup count: one more answer has named it."""
        self._lookups[inode] = self._lookups.get(inode, 0) + 1

    def forgotten(self, inodes: Sequence[tuple[int, int]]) -> None:
        """Handle the kernel's FORGET: lower each inode's lookup count by so much."""
        for inode, lookups in inodes:
            left = self._lookups.get(inode, 0) - lookups
            if left > 0:
                self._lookups[inode] = left
            else:
                self._lookups.pop(inode, None)
                self._take_away(inode)
                self._were.pop(inode, None)
                self.generations.forgotten(inode)
                self.files.forget(inode)
                self._attributes.pop(inode, None)
                self.acls.forget(inode)

    def removed(self, inode: int, failure: Failure) -> Attributes | None:
        """The last attributes of a removed directory; None if there are none.

        A program that has it open, or works in it, may still ask for them.
        """
        was = self._were.get(inode)
        if was is None or failure.code is not Code.ERRNO or failure.errno != errno.ENOENT:
            return None
        return msgspec.structs.replace(was, nlink=0)

    def renamed(self, old: tuple[int, bytes], new: tuple[int, bytes]) -> None:
        """Record a rename or exchange. Either name may now be cached until the later expiry."""
        for inode, place in [(self._at.get(old), new), (self._at.get(new), old)]:
            if inode is not None:
                self._put(inode, place)
        untils = [self._names.get(directory, {}).get(name, 0.0) for directory, name in (old, new)]
        if max(untils):
            for directory, name in (old, new):
                self._names.setdefault(directory, {})[name] = max(untils)
                self._in_turn.append((max(untils), directory, name))
                if self.has_names_though_closed(directory):
                    self._invalidate_attributes(directory)
            if old in self._of_directories:
                self._of_directories[new] = self._clock.monotonic()
            # If other clients change names here, these may have changed already. Programs may also
            # work in these directories. So the names only expire.
            now = self._clock.monotonic()
            places = [place for place in (old, new) if self._contested.was_changed(place[0], now)]
            if places:
                self.names.submit_all(InvalidateName(*place, look_again=True) for place in places)

    def _allowed(self, trust_s: float) -> float:
        """The time for which the kernel may cache what this client may use for `trust_s`."""
        allowed_s = trust_s - MARGIN_S
        return min(allowed_s, self._config.kernel_trust_s) if allowed_s > 0 else 0.0

    def _name_timeout_s(
        self, directory: int, name: bytes, now: float, trust_s: float, most_s: float
    ) -> float:
        if (
            directory == self.uncached or HISTORY <= directory != SNAPSHOTS
        ):  # see `fuse.handlers.past`
            return 0.0
        if directory in self._contested.changes and self._is_contested(directory, now):
            return 0.0
        if self.is_closed is not None and self.is_closed(directory):
            return 0.0
        timeout_s = min(self._allowed(trust_s), most_s)
        if timeout_s:
            until = now + timeout_s + MARGIN_S
            names = self._names.get(directory)
            if names is None:
                names = self._names[directory] = {}
            names[name] = until
            self._in_turn.append((until, directory, name))
            if self._in_turn[0][0] < now:
                self._drop_old(now)
        return timeout_s

    def has_names_though_closed(self, directory: int) -> bool:
        """Whether the kernel has names from before the directory was closed, or renamed into it."""
        if directory not in self._names or self.is_closed is None or not self.is_closed(directory):
            return False
        self._drop_old(self._clock.monotonic())
        return directory in self._names

    async def invalidate_names_in(self, directory: int) -> None:
        """Return when the kernel has invalidated them, or at the latest when they have expired."""
        await self._invalidate_names_of((directory,))

    def _is_contested(self, directory: int, now: float) -> bool:
        """Whether others keep changing names there, or a restarted call may lock the directory."""
        return self._contested.goes_on(directory, now) or self.restarts.awaits(directory)

    def _drop_old(self, now: float) -> None:
        """Drop names that have expired. They need no invalidation."""
        while self._in_turn and self._in_turn[0][0] < now:
            _, directory, name = self._in_turn.popleft()
            names = self._names.get(directory, {})
            if names.get(name, now) < now:
                self._drop_name(directory, name)

    def _drop_name(self, directory: int, name: bytes) -> None:
        """The kernel no longer caches the name."""
        names = self._names[directory]
        del names[name]
        self._of_directories.pop((directory, name), None)
        if not names:
            del self._names[directory]

    # -- invalidation: `Caches`

    def holds(self, inode: int) -> bool:
        """Whether the kernel may have cached anything of the inode, or of its names."""
        now = self._clock.monotonic()
        self._drop_old(now)
        cached = self._attributes.get(inode, now) > now or inode in self._names
        return not self._is_over and (cached or inode in self.acls or self._backend.is_open(inode))

    def inodes(self) -> Collection[int]:
        """The inodes of which the kernel may have cached anything."""
        if self._is_over:
            return ()
        now = self._clock.monotonic()
        self._drop_old(now)
        with_attributes = (inode for inode, until in self._attributes.items() if until > now)
        return (*self._names, *with_attributes, *self.acls)

    async def invalidate(self, changing: Collection[Changing]) -> None:
        """Return when the kernel has invalidated these rows.

        Until then they stay listed. Another recall may ask for the same rows meanwhile, or again
        after the first one has given up.
        """
        if self._is_over:
            return
        self._contest(changing)
        self.without_capability.difference_update(rows.inode for rows in changing)
        names = {rows.inode: cached for rows in changing if (cached := self._cached_of(rows))}
        with self.restarts.wanting(names):
            await self._invalidate(changing, names)

    async def _invalidate(
        self, changing: Collection[Changing], names: dict[int, list[tuple[bytes, float]]]
    ) -> None:
        async with trio.open_nursery() as nursery:
            for rows in changing:
                for name, until in names.get(rows.inode, ()):
                    nursery.start_soon(self._invalidate_name, rows, name, until)
                self.acls.invalidate(rows.inode)
                if rows.inode in self._attributes:
                    until = self._attributes[rows.inode]
                    nursery.start_soon(self._invalidate_when_known, rows.inode, until)
                if self._backend.is_open(rows.inode):
                    self._invalidate_attributes(rows.inode)
                    nursery.start_soon(self.files.drop, rows.inode)

    async def _invalidate_names_of(self, directories: Collection[int]) -> None:
        """Return when the kernel has invalidated all names in these directories."""
        whole = [Changing(directory, wholly=True) for directory in directories]
        names = {rows.inode: cached for rows in whole if (cached := self._cached_of(rows))}
        if names:
            with self.restarts.wanting(names):
                async with trio.open_nursery() as nursery:
                    for rows in whole:
                        for name, until in names.get(rows.inode, ()):
                            nursery.start_soon(self._invalidate_name, rows, name, until)

    def attempt(self, operation: Operation) -> Attempt | CachedFile | None:
        """The means to withdraw an operation whose kernel lock blocks a recall; None if none."""
        if type(operation) is SetAttributes and operation.size_bytes is not None:
            file = self.files.get(operation.inode)
            return file if file and file.cached_writers and not operation.grow_only else None
        return self.restarts.attempt(operation)

    def _contest(self, changing: Collection[Changing]) -> None:
        """Note that other clients change names in these directories."""
        now = self._clock.monotonic()
        for rows in changing:
            is_known = rows.inode in self._names or self._contested.was_changed(rows.inode, now)
            if rows.names or is_known:
                self._contested.note_change(rows.inode, now)

    def _cached_of(self, rows: Changing) -> list[tuple[bytes, float]]:
        """Those of the names that the kernel has cached, and when each expires."""
        cached = self._names.get(rows.inode, {})
        names = tuple(cached) if rows.wholly else rows.names
        return [(name, cached[name]) for name in names if name in cached]

    async def _invalidate_name(self, rows: Changing, name: bytes, until: float) -> None:
        """Invalidate a name.

        If the name leads to a directory and does not change itself, it only expires, so that
        programs can go on working in that directory. Before that the kernel has to read an answer
        that is in flight, or it would cache the name again.
        """
        directory = rows.inode
        sent_at = self._of_directories.get((directory, name)) if rows.wholly else None
        if sent_at is not None:
            await self._clock.sleep(max(0.0, sent_at + IN_FLIGHT_S - self._clock.monotonic()))
        notice = InvalidateName(directory, name, look_again=sent_at is not None)
        await self._until_invalidated(notice, max(0.0, until - self._clock.monotonic()))
        # A different expiry means that the kernel has cached the name again.
        if self._names.get(directory, {}).get(name) == until:
            self._drop_name(directory, name)

    async def _until_invalidated(self, notice: InvalidateName, seconds: float) -> None:
        """Return when the kernel has invalidated the name, or after so many seconds.

        If the queue is full, this just waits until the name has expired.
        """
        done = trio.Event()
        with suppress(Failure):
            done = self.names.submit(notice)
        await self._clock.wait(done, seconds)

    async def until_written_back(self, inode: int) -> None:
        """Return when the kernel has handed over what programs have changed through mappings."""
        if file := self.files.get(inode):
            with file.pages.closed():
                await file.pages.drop()
            await file.write_backs.settle()

    def changed(self, inode: int) -> None:
        """A call has changed the inode's times without the kernel noticing: have it ask again."""
        self._invalidate_attributes(inode)

    def _invalidate_attributes(self, inode: int) -> bool:
        """Invalidate the inode's attributes.

        Returns False if an answer with them may still be in flight.
        """
        try:
            self._kernel.invalidate_inode(inode, True)
        except FileNotFoundError:
            return inode not in self._lookups
        return True

    async def _invalidate_when_known(self, inode: int, until: float) -> None:
        while not self._invalidate_attributes(inode):
            await self._clock.sleep(AGAIN_S)
        if self._attributes.get(inode) == until:
            del self._attributes[inode]

    def invalidate_all(self, chosen: Chosen = every) -> None:
        """Invalidate everything that the kernel has cached of these inodes, and their names.

        Normally all of it has expired. But if the machine has slept, the kernel's clock stood
        still, and so did the one that is read here.
        """
        now = self._clock.monotonic()
        self._drop_old(now)
        names = [(at, name) for at in filter(chosen, self._names) for name in self._names[at]]
        self.names.submit_all(
            InvalidateName(*place, look_again=place in self._of_directories) for place in names
        )
        self.pages.submit_all(
            InvalidateInode(inode, attributes_only=True)
            for inode in filter(chosen, self._lookups)
            if self._attributes.get(inode, now) > now or self._backend.is_open(inode)
        )
        for inode in filter(self._backend.is_open, filter(chosen, self._lookups)):
            self.files.note_changed(inode)
        self.files.drop_soon(chosen)
        for inode in list(filter(chosen, self.acls)):
            self.acls.invalidate(inode)
        for place in names:
            self._drop_name(*place)
        self._attributes = {i: until for i, until in self._attributes.items() if not chosen(i)}
        self.without_capability.clear()

    async def take_size(self, size: NewSize) -> bool:
        """Give the kernel a file's new size. Returns whether it needs the next one, too."""
        return not self._is_over and await self.sizes.take(size)

    def doubt_sizes(self, chosen: Chosen = every) -> None:
        """Fetch the sizes of all open files, in the background."""
        self.sizes.doubt(filter(self._backend.is_open, filter(chosen, self._lookups)))


def _loses_set_id_bits(mode: int) -> bool:
    """Whether the next write may change the mode, too.

    The kernel knows that a write changes size and times. It would keep the old mode in its cache,
    though.
    """
    return stat.S_ISREG(mode) and bool(mode & (stat.S_ISUID | stat.S_ISGID))
