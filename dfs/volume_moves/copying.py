"""Copies single files, or a read-only tree, into another shard, with all that their inodes have.

Storage classes go by name, and a file has its class before it gets any data. Holes stay holes.
S3's records are stamped anew, since they name an inode. Only the times of the last change and of
birth differ, and folders lose WebDAV's note of earlier names.
"""

import errno
import os
import stat
from collections.abc import AsyncIterator, Container, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass

from dfs.client import OpenFile
from dfs.client.classes import home_of, set_class
from dfs.errors import Code, Failure, first_failure, ignoring
from dfs.files.encrypted import RECORD
from dfs.files.leftovers import session_of
from dfs.files.tree_copies import TreeCopier
from dfs.files.trees import Item
from dfs.files.user_files import Files, attribute_of, pieces
from dfs.gateway.s3.store import record as records
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import RemoveXattr, SetAttributes, SetXattr
from dfs.messages.trash import GetKeep, Kept, SetKeep
from dfs.rules.namespace import flags
from dfs.rules.namespace.junctions import UNUSABLE
from dfs.rules.namespace.vacated import VACATED

ALL_XATTRS = (b"",)


@dataclass
class Progress:
    """What a move does now, and how many of the files and bytes it has done that for."""

    step: str = ""
    files: int = 0
    size_bytes: int = 0
    all_files: int = 0
    all_bytes: int = 0
    read_only_s: float = 0.0  # for how long this run has kept the volume read-only, once it is over
    left_open: tuple[str, ...] = ()  # lines about the files that stay open in the old copy

    def begin(self, step: str) -> None:
        self.step, self.files, self.size_bytes = step, 0, 0


@contextmanager
def one_failure() -> Iterator[None]:
    """Around a nursery: if its tasks raise only failures, raise the first of these by itself."""
    try:
        yield
    except BaseExceptionGroup as group:
        failures, others = group.split(Failure)
        if failures is None or others is not None:
            raise
        raise first_failure(failures) from None


class ShardCopier(TreeCopier):
    """`numbers` has the target's number of each class.

    `skipped` are the files of uploads. One that has got its real name since is copied.
    """

    def __init__(
        self,
        files: Files,
        numbers: Mapping[int, int],
        skipped: Container[int],
        progress: Progress,
    ) -> None:
        super().__init__(files, ALL_XATTRS)
        self._numbers, self._skipped, self.progress = numbers, skipped, progress
        self._flags_of_linked: dict[int, int] = {}
        self._without = 0

    def skip_uploads(self, inodes: Container[int]) -> None:
        self._skipped = inodes

    async def copy(self, source: Attributes, target: int, *, without: int = 0) -> None:
        """`without` is an inode that is left out."""
        self._without = without
        await set_class(self.files.client, target, self._class_for(source), ROOT)
        with one_failure():
            await super().copy(source, target)
        while self._flags_of_linked:
            inode, own = self._flags_of_linked.popitem()
            await self.files.perform(SetAttributes(inode, ROOT, flags=own))
        await self.files.commit()

    async def copy_one(self, item: Item, directory: int) -> int:
        """Copy anything but a directory. Returns the new inode."""
        return await self.copy_item(item, directory)

    async def reset_directory(self, inode: int, like: Attributes) -> None:
        """Prepare a directory for new entries: they inherit its class, and must inherit no ACL."""
        files, wanted = self.files, self._class_for(like)
        for name in await files.client.list_xattrs(inode, ROOT):
            if name != UNUSABLE:
                await files.perform(RemoveXattr(inode, name, ROOT))
        if (await files.attributes(inode)).storage_class != wanted:
            await set_class(files.client, inode, wanted, ROOT)

    def skips(self, item: Item) -> bool:
        """A temporary name cannot become a file's name once the volume is read-only."""
        if item.attributes.inode == self._without:
            return True
        is_upload = item.is_hidden and item.attributes.inode in self._skipped
        is_unwanted = is_upload or session_of(item.name) is not None
        return is_unwanted and not item.is_folder and item.attributes.nlink == 1

    def _class_for(self, like: Attributes) -> int:
        if like.storage_class not in self._numbers:
            raise Failure(Code.CONFIG, "a storage class was created meanwhile: repeat the command")
        return self._numbers[like.storage_class]

    async def keep_class(self, item: Item, made: Attributes) -> None:
        own = self._class_for(item.attributes)
        home = await home_of(self.files.client, item.attributes)
        home = None if home is None else self._numbers.get(home)
        if own != made.storage_class or home is not None:
            await set_class(self.files.client, made.inode, own, ROOT, home)
        if item.is_folder:
            days = await days_of(self.files, item.attributes.inode)
            if days != await days_of(self.files, item.directory):
                await self.files.commit()
                await self.files.client.cluster_call(SetKeep(made.inode, days, ROOT))

    async def fill(self, new: OpenFile, like: Attributes) -> None:
        source, stop = await self.files.open(like.inode), 0
        try:
            async for start, stop in data_ranges(source, like):
                async for piece in pieces(source, start, stop):
                    await new.write(start, piece)
                    start += len(piece)
                    self.progress.size_bytes += len(piece)
        finally:
            await source.close()
        if stop < like.size_bytes:  # it ends with a hole
            await new.flush()
            await self.files.client.set_attributes(
                SetAttributes(new.inode, ROOT, size_bytes=like.size_bytes)
            )

    async def make_like(self, inode: int, like: Attributes) -> None:
        """An immutable file takes no further link, so it gets that flag at the very end."""
        await super().make_like(inode, like)
        if stat.S_ISREG(like.mode):
            await self._stamp_record(inode, like)
        elif await attribute_of(self.files.client, like.inode, VACATED, ROOT):
            # It has earlier names of files by their old inodes, so an erasure could miss them.
            with ignoring(errno.ENODATA):
                await self.files.perform(RemoveXattr(inode, VACATED, ROOT))
        own = like.flags & flags.KNOWN
        if own and like.nlink > 1 and not stat.S_ISDIR(like.mode):
            self._flags_of_linked[inode] = own
        elif own:
            await self.files.perform(SetAttributes(inode, ROOT, flags=own))
        self.progress.files += 1

    async def _stamp_record(self, inode: int, like: Attributes) -> None:
        stored = await attribute_of(self.files.client, like.inode, RECORD, ROOT)
        found = records.Found("", 0, b"", like, records.decode(stored or b""))
        if found.record.inode and not found.is_doubtful:
            record = found.handed_on()
            record.belongs_to(await self.files.attributes(inode))
            await self.files.perform(SetXattr(inode, RECORD, record.encode(), 0, ROOT))


async def days_of(files: Files, directory: int) -> int:
    """Return for how long the trash keeps a directory's names."""
    kept: Kept = await files.client.cluster_call(GetKeep(directory), Kept)
    return kept.days


async def data_ranges(file: OpenFile, like: Attributes) -> AsyncIterator[tuple[int, int]]:
    """Yield start and stop of all parts of a file that are no holes."""
    stop = 0
    with ignoring(errno.ENXIO):
        while stop < like.size_bytes:
            start = await file.seek(stop, os.SEEK_DATA)
            stop = await file.seek(start, os.SEEK_HOLE)
            yield start, stop
