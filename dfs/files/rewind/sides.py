"""Reads the part of a folder that may differ from a snapshot, once on each side.

In a directory that both sides have, only the names are looked up that the leader has listed. Any
other is listed whole. Hidden names are left out (R4), and closed directories are not entered (R3).
"""

import errno
import stat
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import zip_longest

from msgspec.structs import replace

from dfs.client import Client
from dfs.client.paging import Pages
from dfs.client.shards import places
from dfs.errors import ignoring
from dfs.files.rewind.batches import batches
from dfs.files.rewind.folder import Folder
from dfs.files.user_files import listed
from dfs.messages.common import Attributes
from dfs.messages.rewind import Differences, ListDifferences
from dfs.messages.rows import Wanted
from dfs.rules.namespace import queries
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.rewinding import can_list
from dfs.rules.namespace.snapshot_inodes import present_of
from dfs.rules.namespace.tables import Readable
from dfs.tasks.depth_first import DepthFirst

LOOKED_UP_AT_ONCE = 64


@dataclass(eq=False, slots=True)
class Entry:
    """A name on one side."""

    parent: Entry | None
    name: bytes
    attributes: Attributes

    @property
    def inode(self) -> int:
        """The number that it has, or had, in the present."""
        return present_of(self.attributes.inode)

    @property
    def is_folder(self) -> bool:
        return stat.S_ISDIR(self.attributes.mode)


def differences(shard: Client, first: ListDifferences) -> Pages[ListDifferences, Differences]:
    def following(asked: ListDifferences, page: Differences) -> ListDifferences | None:
        return replace(asked, holder=page.holder, after=page.after) if page.holder else None

    return Pages(shard.cluster_call, first, following)


class Sides:
    """`common` are the directories that are not listed whole."""

    def __init__(self, folder: Folder, shard: Client) -> None:
        self._folder, self._shard = folder, shard
        self._names = defaultdict[int, dict[bytes, None]](dict)  # by directory
        self.common = set[int]()

    async def narrow(self, snapshot: int) -> None:
        """Ask the leader what differs. The snapshot must have the folder's own inode."""
        top, client = self._folder.inode, self._folder.files.client
        self.common.add(top)
        first = ListDifferences(top, self._folder.files.caller, snapshot)
        async for page in differences(self._shard, first):
            self._add_page(page)
        for junction in await places.junctions_below(client, top):
            await self._add_path_to(junction.inode)

    async def add_hard_links(self, snapshot: int, old: list[Entry]) -> bool:
        """Add the other names of the old side's files. Returns whether that side has grown.

        Moving a directory out of the folder does not change its files, so no difference leads to
        their hard links that have stayed.
        """
        files = [entry for entry in old if not entry.is_folder and entry.attributes.nlink > 1]
        links = Counter(entry.inode for entry in files)
        incomplete = {one.inode for one in files if links[one.inode] < one.attributes.nlink}
        top, caller, before = self._folder.inode, self._folder.files.caller, self._name_count()
        for some in batches(sorted(incomplete)):
            asked = ListDifferences(top, caller, snapshot, files=some)
            self._add_page(await self._shard.cluster_call(asked, Differences))
        return self._name_count() > before

    def _name_count(self) -> int:
        return sum(map(len, self._names.values()))

    def _add_page(self, page: Differences) -> None:
        self.common.update(page.common)
        for one in page.differences:
            self._add(one.directory, one.name)
        for directory, name in page.folders.values():
            self._add(directory, name)

    async def _add_path_to(self, inode: int) -> None:
        """A volume's changes are in its own shard, so no difference leads to its junction."""
        path = list[tuple[int, bytes]]()
        while inode != self._folder.inode and (names := await places.names_of(self._shard, inode)):
            path.append(names[0])
            inode = names[0][0]
        for (directory, name), below in zip_longest(path[::-1], path[-2::-1]):
            is_unchanged = directory in self.common and name not in self._names[directory]
            if is_unchanged and below is not None:
                self.common.add(below[0])
            self._add(directory, name)

    def _add(self, directory: int, name: bytes) -> None:
        if name not in self._names[directory]:
            self._folder.admit()
            self._names[directory][name] = None

    def is_entered(self, entry: Entry) -> bool:
        is_plain = entry.is_folder and not entry.attributes.flags & JUNCTION
        return is_plain and self.can_list(entry.attributes)

    def can_list(self, directory: Attributes) -> bool:
        return can_list(directory, self._folder.files.caller)

    async def read(self, top: Attributes) -> list[Entry]:
        """Return the top and the names below it, each after its folder."""
        first = Entry(None, b"", top)
        below = [one async for one in DepthFirst(first, self._entries, self.is_entered)]
        await self._shard.attributes(top.inode)  # a removed snapshot must not pass for an empty one
        return [first, *below]

    async def _entries(self, folder: Entry) -> AsyncIterator[Entry]:
        if folder.inode in self.common:
            for entry in await self._looked_up(folder):
                yield entry
            return
        with ignoring(errno.ENOENT):  # it has just been removed
            async for one in listed(self._shard, folder.attributes.inode):
                if not one.name.startswith(HIDDEN):
                    self._add(folder.inode, one.name)
                    yield Entry(folder, one.name, one.attributes)

    async def _looked_up(self, folder: Entry) -> list[Entry]:
        """An ordinary lookup would fetch the names' neighbours, too."""
        found = list[Entry]()
        for names in batches(sorted(self._names[folder.inode]), LOOKED_UP_AT_ONCE):
            wanted = Wanted(folder.attributes.inode, names)
            found += await self._shard.shared.rows.ask(partial(_entries_at, folder, names), wanted)
        return found


def _entries_at(folder: Entry, names: Sequence[bytes], rows: Readable) -> list[Entry]:
    found = list[Entry]()
    for name in names:
        with ignoring(errno.ENOENT):
            found.append(Entry(folder, name, queries.lookup(rows, folder.attributes.inode, name)))
    return found
