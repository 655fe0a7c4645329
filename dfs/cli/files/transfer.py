"""Copies files, trees and streams between two sides. `put`, `get` and `cp` use it.

Several files are copied at a time; the configuration limits their number. If a file fails, this is
reported to the outcome, and the others are still copied. Directories get their times last, after
all their entries. A new tree gets its name at the end, so a killed copy leaves no part of one.

`dfs.rules.namespace.copies` says what a copy keeps: `PRESERVED` with -p, and otherwise `BARE`.
"""

import errno
import os
import posixpath
import stat
import unicodedata
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace

import trio

from dfs.cli.files.copy_options import CopyOptions
from dfs.cli.files.hard_links import HardLinks
from dfs.cli.files.local_side import LocalSide
from dfs.cli.files.streams import StreamTarget
from dfs.cli.outcome import Outcome
from dfs.cli.output import fall_short
from dfs.cli.progress import Progress
from dfs.errors import ChangedError, Code, Failure, quoted, text_of
from dfs.library.sides import Node, Side, Source, Target, unless_refused
from dfs.remote import windows
from dfs.rules.namespace import acls
from dfs.rules.namespace.copies import BARE, MARKS, PRESERVED
from dfs.rules.namespace.paths import base_name
from dfs.rules.namespace.snapshot_inodes import is_history, is_link, is_listing

# Shares data from the start on without copying it. Returns the number of bytes.
Clone = Callable[[Source, Target], Awaitable[int]]


class Transfer:
    """All copying of one command, from one side to the other."""

    def __init__(
        self,
        origin: Side,
        goal: Side,
        options: CopyOptions,
        progress: Progress,
        outcome: Outcome,
        clone: Clone | None = None,
    ) -> None:
        self._origin, self._goal, self._clone = origin, goal, clone
        self._options, self._progress, self._outcome = options, progress, outcome
        self._policy = PRESERVED if options.preserve else BARE

    async def copy_all(self, sources: list[bytes], destination: bytes) -> None:
        """Copy each source to the destination, or into it if it is a directory."""
        found = await self._goal.find(destination)
        into = found is not None and found.is_directory
        if not into and (len(sources) > 1 or destination.endswith(b"/")):
            code = errno.ENOENT if found is None and len(sources) == 1 else errno.ENOTDIR
            raise OSError(code, os.strerror(code), destination)
        written: set[bytes] = set()
        spellings: dict[str, bytes] = {}
        for source in dict.fromkeys(sources):
            path = _path_in(destination, source) if into else destination
            try:
                if path != destination:
                    self._check_name(source)
                    await self._must_differ(path, spellings.setdefault(_folded(path), path))
                await self._copy_argument(source, path, written)
                written.add(path)
            except (Failure, OSError) as error:
                self._outcome.fail(error, source)

    async def _copy_argument(self, source: bytes, path: bytes, written: set[bytes]) -> None:
        # As in cp, symlinks in a tree are copied as such, and a single symlink is followed.
        node = await self._origin.find(source, follow=not self._options.recursive)
        if node is not None and node.is_in_cluster and is_link(node.identity[1]):
            node = await self._origin.find(source)  # `DIR/.snapshots/NAME` means the directory
        if node is None:
            raise OSError(errno.ENOENT, os.strerror(errno.ENOENT), source)
        if not node.is_directory:
            must_not_replace(path, written, source)
            await self._copy_node(node, path)
        elif self._options.recursive:
            await self.copy_tree(node, path)
        else:
            raise OSError(errno.EISDIR, "is a directory (-r copies it)", source)

    async def copy_tree(self, top: Node, destination: bytes) -> None:
        """Copy a directory and everything below it."""
        await self._must_not_contain(top, destination)
        if await self._goal.find(destination) is not None:
            await self._fill(top, destination)
            return
        async with self._goal.new_tree(destination) as temporary:
            with self._outcome.showing(base_name(temporary), base_name(destination)):
                await self._fill(top, temporary)

    async def _fill(self, top: Node, destination: bytes) -> None:
        pending, made = [(top, destination)], []
        similar: list[tuple[Node, bytes, bytes]] = []  # with the path that was there first
        links = HardLinks()
        slots = trio.Semaphore(self._options.parallel_files)
        async with trio.open_nursery() as nursery:
            while pending:
                directory, path = pending.pop()
                spellings: dict[str, bytes] = {}
                try:
                    made.append((await self._make_directory(directory, path), path))
                    async for node in self._entries(directory):
                        below = posixpath.join(path, base_name(node.path))
                        first = spellings.setdefault(_folded(below), below)
                        if first != below:
                            similar.append((node, below, first))
                        elif node.is_directory:
                            pending.append((node, below))
                        elif not (self._policy.permissions and links.defer(node, below)):
                            await slots.acquire()
                            nursery.start_soon(
                                self._copy_counted, node, below, links, slots.release
                            )
                except (Failure, OSError) as error:
                    self._outcome.fail(error, directory.path)
        for node, path in links.deferred:
            if not await links.link(self._goal, node, path):
                await self._copy_counted(node, path, links)
        for node, path, first in similar:
            try:
                await self._must_differ(path, first)
                await (self._fill if node.is_directory else self._copy_node)(node, path)
            except (Failure, OSError) as error:
                self._outcome.fail(error, node.path)
        await self._finish_directories(made[::-1])

    async def _entries(self, directory: Node) -> AsyncIterator[Node]:
        async for node in self._origin.entries(directory, self._outcome.fail):
            try:
                self._check_name(node.path)
            except Failure as failure:
                self._outcome.fail(failure, node.path)
            else:
                yield node

    def _check_name(self, source: bytes) -> None:
        if isinstance(self._goal, LocalSide) and (why := windows.name_refusal(base_name(source))):
            text = f"{quoted(source)}: {why}; get it by itself, under another name"
            raise Failure(Code.ERRNO, text, errno=errno.EINVAL)

    async def _must_differ(self, path: bytes, first: bytes) -> None:
        """Windows and macOS take `A` for `a`, so the second copy would replace the first."""
        if path == first or not isinstance(self._goal, LocalSide):
            return
        ours, theirs = [await self._goal.find(one, follow=False) for one in (path, first)]
        if ours is not None and theirs is not None and ours.identity == theirs.identity:
            text = f"{quoted(path)}: this file system takes its name for {quoted(base_name(first))}"
            raise Failure(Code.ERRNO, text, errno=errno.EEXIST)

    async def _must_not_contain(self, top: Node, destination: bytes) -> None:
        """Refuse to copy a directory into itself, which would never end."""
        if await self._goal.lies_within(destination, top):
            text = f"{quoted(top.path)} cannot be copied into itself"
            raise Failure(Code.ERRNO, text, errno=errno.EINVAL)

    async def _with_xattrs(self, node: Node) -> Node:
        return replace(node, xattrs=await self._origin.xattrs(node, self._policy))

    async def _make_directory(self, directory: Node, path: bytes) -> Node:
        """Returns the original, with the attributes that its copy gets at the end."""
        directory, found = await self._with_xattrs(directory), await self._goal.find(path)
        marks = {name: value for name, value in directory.xattrs.items() if name in MARKS}
        others = {name: value for name, value in directory.xattrs.items() if name not in MARKS}
        # A real `.snapshots` in a tree is copied like any other directory.
        if found is None or (found.is_in_cluster and is_listing(found.identity[1])):
            # The owner can write to it until it is filled. It gets its own permissions last.
            permissions = _first_permissions(replace(directory, xattrs=others))
            await self._goal.make_directory(path, permissions & 0o777 | stat.S_IRWXU)
            self._outcome.succeed()
            found = None
        elif not found.is_directory:
            raise OSError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), path)
        else:  # it may be a team folder or a bucket, which must not lose its ACLs
            others = {name: one for name, one in others.items() if one or name not in acls.NAMES}
        keeps_key = self._options.preserve and self._origin is self._goal
        if (marks or keeps_key) and (found is None or await self._is_empty(found)):
            await self._goal.protect(path, replace(directory, xattrs=marks), keeps_key=keeps_key)
        return replace(directory, xattrs=others)

    async def _is_empty(self, directory: Node) -> bool:
        with unless_refused():
            return await anext(self._goal.entries(directory, lambda _: None), None) is None
        return False

    async def _finish_directories(self, made: list[tuple[Node, bytes]]) -> None:
        if not self._options.preserve:
            return
        for directory, path in made:
            try:
                await self._goal.take_over(path, directory)
            except (Failure, OSError) as error:
                self._outcome.fail(error, path)

    async def _copy_counted(
        self, node: Node, path: bytes, links: HardLinks, release: Callable[[], None] = lambda: None
    ) -> None:
        try:
            await self._copy_node(node, path)
            links.note_copy(node, path)
        except (Failure, OSError) as error:
            self._outcome.fail(error, path)
        finally:
            release()

    async def _copy_node(self, node: Node, path: bytes) -> None:
        if self._options.preserve:
            node = await self._with_xattrs(node)
        # As in cp, a named pipe is read. A pipe within a tree is created in the copy.
        if stat.S_ISREG(node.mode) or not self._options.recursive:
            await self._copy_file(node, path)
        elif stat.S_ISLNK(node.mode):
            await self._goal.make_symlink(path, await self._origin.read_link(node))
            await self._take_over(path, node)
        else:
            await self._goal.make_special(path, node)
            await self._take_over(path, node)
        self._outcome.succeed()

    async def _take_over(self, path: bytes, node: Node) -> None:
        if self._options.preserve:
            await self._goal.take_over(path, node)

    async def _copy_file(self, node: Node, path: bytes) -> None:
        if self._origin is self._goal:
            found = await self._goal.find(path)
            if found is not None and found.identity == node.identity:
                text = f"{quoted(path)} is the file itself"
                raise Failure(Code.ERRNO, text, errno=errno.EINVAL)
        if self._options.preserve:
            warn_of_set_id_bits(node)
        self._progress.begin(node.path, node.size_bytes)
        try:
            await self._copy_version(node, path)
        except ChangedError:  # the next version is read from a clone
            await self._copy_version(node, path)

    async def _copy_version(self, node: Node, path: bytes) -> None:
        source = await self._origin.open(node)
        try:
            await self.pour(source, path, _first_permissions(node), like=node)
        finally:
            await source.close()

    async def pour(self, source: Source, path: bytes, permissions: int, like: Node | None) -> None:
        """Copy the whole source to a file, which appears when it is complete."""
        size_bytes = like.size_bytes if like and stat.S_ISREG(like.mode) else None
        target = await self._goal.create(path, permissions, size_bytes)
        whole = False
        try:
            await self._pump(source, target)
            await target.commit(like if self._options.preserve else None, sync=self._options.sync)
            whole = True
        except ChangedError as error:
            if isinstance(target, StreamTarget):  # it cannot begin again
                raise Failure(error.code, error.message, errno=error.errno) from None
            raise
        finally:
            if not whole:
                with trio.CancelScope(shield=True):
                    await target.discard()

    async def _pump(self, source: Source, target: Target) -> None:
        if self._clone is not None:
            self._progress.advance(await self._clone(source, target))
        while True:
            if hole := await source.skip_hole():
                await target.skip(hole)
                self._progress.advance(hole)
            data = await source.read(self._options.block_bytes)
            if not data:
                return
            await target.write(data)
            self._progress.advance(len(data))


def _first_permissions(node: Node) -> int:
    """A copy that will get an ACL is private until then. Other attributes need it writable."""
    if any(node.xattrs.get(name) for name in acls.NAMES):
        return stat.S_IRUSR | stat.S_IWUSR
    gets_any = any(name not in acls.NAMES for name in node.xattrs)
    return node.permissions | (stat.S_IRUSR | stat.S_IWUSR if gets_any else 0)


def warn_of_set_id_bits(node: Node) -> None:
    """Snapshots do not show these bits, so a copy lacks them."""
    is_frozen = node.is_in_cluster and is_history(node.identity[1]) and stat.S_ISREG(node.mode)
    if is_frozen and node.rdev:
        mode = node.permissions | node.rdev
        fall_short(f"{quoted(node.path)} had the mode {mode:o}; its copy has no set-id bits")


def must_not_replace(path: bytes, written: set[bytes], source: bytes) -> None:
    """Refuse to replace a file that the same command has just written: `cp a/x b/x directory`."""
    if path in written:
        text = f"will not overwrite just-created {quoted(path)} with {quoted(source)}"
        raise Failure(Code.ERRNO, text, errno=errno.EEXIST)


def _folded(path: bytes) -> str:
    return unicodedata.normalize("NFD", text_of(base_name(path))).casefold()


def _path_in(directory: bytes, source: bytes) -> bytes:
    """Return the destination of a source.

    The entries of `.` and `..` are copied directly into it.
    """
    name = base_name(source)
    return directory if name in (b".", b"..") else posixpath.join(directory, name)
