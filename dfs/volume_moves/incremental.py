"""Copies a volume in passes, so that only the last one needs it to be read-only.

Each pass lists the whole source. It copies what is new or has changed since the last pass, removes
what is gone, makes that durable, and compares what it has copied.

Invariant: a copy counts as current only while its original has the attributes that it had *before*
it was read. Every change of data, names or extended attributes changes those. So whatever was
changed while it was read is copied again, and a pass over a read-only source leaves an exact copy.

A changed file is copied whole, and so is a renamed file or tree. What is known of the copy is only
in memory, a few hundred bytes for each name.
"""

import errno
import operator
import stat
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import dataclass
from functools import partial

import msgspec
import xxhash
from msgspec.structs import replace

from dfs.errors import Code, Failure, ignoring
from dfs.files.tree_copies import AT_ONCE
from dfs.files.tree_copy import link
from dfs.files.trees import Item
from dfs.files.walk import entries
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import RemoveDirectory, SetAttributes, SetBirthTimes
from dfs.messages.trash import SetKeep
from dfs.rules.namespace import flags
from dfs.rules.namespace.paths import join
from dfs.tasks.parallel import for_each
from dfs.volume_moves import comparing
from dfs.volume_moves.comparing import Pair, Successor
from dfs.volume_moves.copying import ShardCopier, days_of

BIRTH_TIMES_AT_ONCE = 500
AS_ABOVE = -1  # for `SetKeep`
Work = Callable[[], Awaitable[None]]


@dataclass(slots=True, eq=False)
class _Copy:
    """An inode of the copy. `fingerprint` is that of the original; None if it is out of date."""

    original: int
    inode: int = 0
    entries: dict[bytes, _Copy] | None = None  # only a directory has them
    links: int = 1
    fingerprint: int | None = None
    atime_ns: int = 0
    is_compared: bool = False


def _fingerprint(original: Attributes) -> int:
    """A read changes the access time, and a clone the count of clones. Neither needs a new copy."""
    return xxhash.xxh3_128_intdigest(
        msgspec.msgpack.encode(replace(original, atime_ns=0, clones=0))
    )


def _without_flags(original: Attributes) -> Attributes:
    """Flags come at the very end, since an immutable copy could not be updated."""
    return replace(original, flags=0)


class IncrementalCopy:
    """The copy of the tree `source`, which has that path, in the empty directory `target`."""

    def __init__(self, copier: ShardCopier, path: bytes, source: int, target: int) -> None:
        self._copier, self._files, self._client = copier, copier.files, copier.files.client
        self._path, self._top = path, _Copy(source, target, entries={})
        self._hard_linked: dict[int, _Copy] = {}  # by original
        self._flags: dict[int, int] = {}  # that the copies will get
        self._birth_times: list[tuple[int, int]] = []  # the same
        self._is_last_pass = False

    async def update(self) -> int:
        """Make a pass while the source may change. Returns how many inodes it has copied."""
        await self._client.cluster_call(SetKeep(self._top.inode, 0, ROOT))
        return await self._pass("copying while writable", "comparing while writable")

    async def finish(self) -> None:
        """Make the last pass. The source must be read-only. Raises Failure if the copy differs."""
        self._is_last_pass = True
        await self._pass("copying the last changes", "comparing the last changes")
        await self._copy_retention()
        for inode, own in self._flags.items():
            await self._files.perform(SetAttributes(inode, ROOT, flags=own))
        await self._files.commit()

    async def successors(self) -> AsyncIterator[Successor]:
        yield Successor(self._top.original, self._top.inode, directory=0, is_directory=True)
        for _, directory, inside in self._directories():
            for one in inside.values():
                yield Successor(one.original, one.inode, directory.inode, one.entries is not None)

    async def _pass(self, copying: str, checking: str) -> int:
        progress = self._copier.progress
        progress.begin(copying)
        for _, directory, inside in self._directories():
            await self._update_directory(directory, inside)
        await self._client.sync_all()
        await self._files.commit()
        copied = progress.files
        progress.begin(checking)
        await for_each(self._comparisons(), operator.call, at_once=AT_ONCE)
        await self._set_birth_times()
        return copied

    def _directories(self) -> Iterator[tuple[bytes, _Copy, dict[bytes, _Copy]]]:
        """Yield each with its path and entries. The caller may change these entries."""
        waiting = [(self._path, self._top)]
        while waiting:
            path, directory = waiting.pop()
            assert directory.entries is not None
            yield path, directory, directory.entries
            for name, one in directory.entries.items():
                if one.entries is not None:
                    waiting.append((join(path, name), one))

    async def _unless_changed(self, copy: _Copy, work: Work) -> None:
        """Leave the work to the next pass if it fails, and the original has changed."""
        try:
            await work()
        except Failure:
            if self._is_last_pass or await self._unchanged_original(copy):
                raise
            copy.fingerprint = None

    async def _unchanged_original(self, copy: _Copy) -> Attributes | None:
        with ignoring(errno.ENOENT, errno.ESTALE):
            original = await self._files.attributes(copy.original)
            if original.nlink and _fingerprint(original) == copy.fingerprint:
                return original
        return None

    # -- copying

    async def _update_directory(self, directory: _Copy, inside: dict[bytes, _Copy]) -> None:
        try:
            original = await self._files.attributes(directory.original)
            outdated, missing = await self._differences(original, inside)
        except Failure as failure:
            if self._is_last_pass or failure.errno not in (errno.ENOENT, errno.ESTALE):
                raise
            return  # it is gone, and the next pass removes its copy
        if outdated or missing or directory.fingerprint != _fingerprint(original):
            await self._copier.reset_directory(directory.inode, original)
            for name in outdated:
                await self._remove(directory.inode, name, inside.pop(name))
            await self._add(directory.inode, inside, missing)
            self._begin(directory, original)
            finishing = partial(self._copier.make_like, directory.inode, _without_flags(original))
            await self._unless_changed(directory, finishing)
        await self._complete(directory, original)

    async def _differences(
        self, original: Attributes, inside: dict[bytes, _Copy]
    ) -> tuple[list[bytes], list[Item]]:
        """Return the names to remove from the copy of a directory, and those to add then."""
        outdated, missing = dict(inside), list[Item]()
        async for item in entries(self._files, original):
            if self._copier.skips(item):
                continue
            known = inside.get(item.name)
            if known is None or not self._is_current(known, item.attributes):
                missing.append(item)
                continue
            del outdated[item.name]
            if not item.is_folder:
                await self._complete(known, item.attributes)
        return list(outdated), missing

    def _is_current(self, copy: _Copy, original: Attributes) -> bool:
        if stat.S_ISDIR(original.mode):  # it is updated in place
            return copy.original == original.inode
        if original.nlink > 1 and self._hard_linked.get(original.inode) is not copy:
            return False
        return copy.fingerprint == _fingerprint(original)

    async def _remove(self, parent: int, name: bytes, top: _Copy) -> None:
        waiting = [(parent, name, top)]
        while waiting:
            parent, name, copy = waiting[-1]
            if copy.entries:
                waiting.append((copy.inode, *copy.entries.popitem()))
                continue
            if copy.entries is None:
                await self._files.unlink(parent, name)
            else:
                await self._files.perform(RemoveDirectory(parent, name, ROOT))
            copy.links -= 1
            waiting.pop()

    async def _add(self, parent: int, inside: dict[bytes, _Copy], items: list[Item]) -> None:
        """Links come one at a time, since making one may change the directory's class."""
        files = list[Item]()
        for item in items:
            inside[item.name] = copy = _Copy(item.attributes.inode)
            if item.is_folder:
                made = await self._files.make_directory(parent, item.name, 0o700)
                copy.inode, copy.entries = made.inode, {}
            elif item.attributes.nlink > 1:
                inside[item.name] = await self._link_or_copy(parent, item, copy)
            else:
                files.append(item)
        await for_each(
            files, lambda one: self._copy(parent, one, inside[one.name]), at_once=AT_ONCE
        )

    async def _link_or_copy(self, parent: int, item: Item, new: _Copy) -> _Copy:
        known = self._hard_linked.get(new.original)
        if known is not None and known.links and self._is_current(known, item.attributes):
            await link(self._files, known.inode, parent, item.name)
            known.links += 1
            await self._complete(known, item.attributes)
            return known
        self._hard_linked[new.original] = new
        await self._copy(parent, item, new)
        return new

    async def _copy(self, parent: int, item: Item, copy: _Copy) -> None:
        async def work() -> None:
            plain = item._replace(attributes=_without_flags(item.attributes))
            copy.inode = await self._copier.copy_one(plain, parent)

        self._begin(copy, item.attributes)
        await self._unless_changed(copy, work)
        await self._complete(copy, item.attributes)

    def _begin(self, copy: _Copy, original: Attributes) -> None:
        copy.fingerprint, copy.atime_ns = _fingerprint(original), original.atime_ns
        copy.is_compared = False

    async def _complete(self, copy: _Copy, original: Attributes) -> None:
        """See to what a current copy may still lack: the access time, and flags."""
        if copy.atime_ns != original.atime_ns:
            copy.atime_ns = original.atime_ns
            await self._files.perform(SetAttributes(copy.inode, ROOT, atime_ns=copy.atime_ns))
        if self._is_last_pass and (own := original.flags & flags.KNOWN):
            self._flags[copy.inode] = own

    async def _copy_retention(self) -> None:
        """Until now the copy's trash has kept nothing. The caller sets the days of the top."""
        days = dict[_Copy, int]()

        async def read(directory: _Copy) -> None:
            days[directory] = await days_of(self._files, directory.original)

        await for_each((one for _, one, _ in self._directories()), read, at_once=AT_ONCE)
        await self._client.cluster_call(SetKeep(self._top.inode, AS_ABOVE, ROOT))
        for _, above, inside in self._directories():
            for one in inside.values():
                if one.entries is not None and days[one] != days[above]:
                    await self._client.cluster_call(SetKeep(one.inode, days[one], ROOT))

    # -- comparing

    def _comparisons(self) -> Iterator[Work]:
        for path, directory, inside in self._directories():
            if directory.is_compared:  # then no name in it has changed
                continue
            files = [(join(path, name), one) for name, one in inside.items() if one.entries is None]
            for at, copy in ((path, directory), *files):
                if not copy.is_compared:
                    copy.is_compared = True
                    yield partial(self._unless_changed, copy, partial(self._compare, at, copy))

    async def _compare(self, path: bytes, copy: _Copy) -> None:
        """Before the last pass, a difference only has the inode copied again."""
        if self._is_last_pass:
            await self._must_equal(path, copy, await self._files.attributes(copy.original))
            return
        with ignoring(Code.ERRNO):
            if original := await self._unchanged_original(copy):
                await self._must_equal(path, copy, original)
                return
        copy.fingerprint = None

    async def _must_equal(self, path: bytes, copy: _Copy, original: Attributes) -> None:
        new = await self._files.attributes(copy.inode)
        await comparing.compare_one(self._copier, Pair(path, _without_flags(original), new, 0))
        if new.btime_ns > original.btime_ns:
            self._birth_times.append((copy.inode, original.btime_ns))

    async def _set_birth_times(self) -> None:
        """The trash keeps a name by its age, which must not begin anew."""
        times, self._birth_times = self._birth_times, []
        for start in range(0, len(times), BIRTH_TIMES_AT_ONCE):
            some = tuple(times[start : start + BIRTH_TIMES_AT_ONCE])
            await self._files.perform(SetBirthTimes(self._top.inode, some))
