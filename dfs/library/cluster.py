"""The backend that talks to the cluster, as the user of this process. It needs the cluster's key.

It adds paths to `dfs.client` and `dfs.files`, which do the work.
"""

from __future__ import annotations

import dataclasses
import errno
import os
import stat
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import cached_property
from typing import TYPE_CHECKING

from dfs import config
from dfs.client import snapshots
from dfs.client.feed import Follower, positions_in
from dfs.client.shards.router import open_router
from dfs.client.trash import TrashCan
from dfs.client.tree import Place, Tree, naming
from dfs.errors import Code, Failure, os_failure, quoted
from dfs.files import trees
from dfs.files.copying import Copier
from dfs.files.leftovers import Leftovers
from dfs.files.removal import Removal
from dfs.files.s3_rules import S3Rules
from dfs.files.user_files import Files
from dfs.library import cluster_handles, cluster_history
from dfs.library.access import Access, acting_user, current_umask
from dfs.library.backend import Feed, FileVersion, Handle, OpenFlags, Replacing, Tally
from dfs.library.cluster_history import ClusterFeed, snapshot_of, stat_of, version_of
from dfs.library.cluster_side import ClusterSide, files_of, must_be_replaceable, reading
from dfs.library.records import Entry, Matches, Snapshot, Stat, Version
from dfs.messages.common import Attributes
from dfs.messages.operations import (
    Keep,
    MakeDirectory,
    Operation,
    RemoveDirectory,
    RemoveXattr,
    Rename,
    RenameFlags,
    SetXattr,
    Unlink,
)
from dfs.rules.search_query import SearchQuery
from dfs.runtime.real import RealEnv

if TYPE_CHECKING:
    from dfs.library.cluster_search import ClusterSearch


@asynccontextmanager
async def open_cluster(path: str, timeout_s: float | None) -> AsyncIterator[ClusterBackend]:
    """Open a session with the cluster of a client.toml."""
    settings, env, caller = config.load(config.Client, path), RealEnv("library"), acting_user()
    if timeout_s is not None:
        limits = dataclasses.replace(settings.limits, retry_for_s=timeout_s)
        settings = dataclasses.replace(settings, limits=limits)
    description = f"Python library, pid {os.getpid()}"
    async with open_router(env, settings, description, sync=False) as client:
        caller = client.act_for(caller)
        tree = Tree(client, caller)
        yield ClusterBackend(Access(env, client, tree, caller, current_umask(), settings))


class ClusterBackend:
    """The cluster as a `backend.Backend`."""

    def __init__(self, access: Access) -> None:
        self._access, self._client = access, access.client
        self._tree, self._caller = access.tree, access.caller

    @asynccontextmanager
    async def durably(self) -> AsyncIterator[None]:
        files = files_of(self._access)
        yield
        await files.commit()

    async def stat(self, path: bytes, *, follow: bool = True) -> Stat:
        return stat_of(await self._tree.find(path, follow=follow))

    async def entries(self, directory: Stat, path: bytes) -> AsyncIterator[tuple[bytes, Stat]]:
        with naming(path):
            attributes = await self._client.attributes(directory.inode)
        async for entry in self._tree.entries(attributes, path):
            yield entry.name, stat_of(entry.attributes)

    async def read_link(self, link: Stat, path: bytes) -> bytes:
        return await self._client.read_link(link.inode)

    async def open(self, path: bytes, flags: OpenFlags) -> Handle:
        if flags.writes:
            return await cluster_handles.open_in_place(self._access, path, flags)
        return await cluster_handles.open_version(self._access, path)

    async def replace(
        self, path: bytes, *, exclusive: bool = False, replaces: FileVersion | None = None
    ) -> Replacing:
        target = await ClusterSide(self._access).create(path, 0o666, None, exclusive=exclusive)
        target.replaces = replaces
        return cluster_handles.Replacement(target, path)

    async def mkdir(self, path: bytes, mode: int | None = None) -> None:
        place = await self._tree.place(path)
        mode, umask = (0o777, self._access.umask) if mode is None else (mode, 0)
        await self._do(MakeDirectory(place.parent, place.name, mode, self._caller, umask), path)

    async def rename(self, source: bytes, target: bytes, *, replace: bool) -> None:
        old, new = await self._tree.place(source), await self._tree.place(target)
        await self._must_be_movable(old, new)
        flags = int(RenameFlags.NONE if replace else RenameFlags.NOREPLACE)
        operation = Rename(old.parent, old.name, new.parent, new.name, flags, self._caller)
        await self._do(operation, source + b" to " + target)

    async def move_by_copy(self, source: bytes, target: bytes, *, replace: bool) -> None:
        old = await self._tree.place(source)
        new = await self._tree.place(target)
        top = trees.Item(old.parent, old.name, await self._tree.find(source, follow=False))
        files = files_of(self._access)
        leftovers = Leftovers(files.env, self._client, is_gateway=False)
        copier = Copier(files, files, trees.Progress(), leftovers.temporary_name, exact=True)
        with reading(target, source):
            items = await trees.survey(files, top, trees.Progress())
            await trees.must_remove(files, items)
            async with leftovers.tree(new.parent) as temporary:
                await copier.tree(items, new.parent, temporary)
                await trees.must_be_unchanged(files, items)
                await files.give_name(
                    new.parent, temporary, new.parent, new.name, exclusive=not replace
                )
            await trees.remove(files, items, trees.Progress(), unchanged=True)

    async def _must_be_movable(self, old: Place, new: Place) -> None:
        """Refuse to rename a file to another name of itself, for which rename(2) does nothing.

        Also refuse a path with a slash at its end if it is no directory.
        """
        moved = await self._tree.at(old)
        if moved is None or stat.S_ISDIR(moved.mode):
            return
        for place in (old, new):
            if place.path.endswith(b"/"):
                raise os_failure(errno.ENOTDIR, quoted(place.path))
        found = await self._tree.at(new)
        if found is not None and found.inode == moved.inode:
            text = f"{quoted(old.path)} and {quoted(new.path)} are the same file"
            raise Failure(Code.ERRNO, text, errno=errno.EINVAL)

    async def remove(self, path: bytes, tally: Tally, *, recursive: bool, missing_ok: bool) -> None:
        try:
            place = await self._tree.place(path)
            found = await self._tree.find(path.rstrip(b"/"), follow=False)
        except Failure as error:
            if missing_ok and error.errno in (errno.ENOENT, errno.ENOTDIR):
                return
            raise
        if not stat.S_ISDIR(found.mode):
            if path.endswith(b"/"):  # a symlink to a directory is no directory
                raise os_failure(errno.ENOTDIR, quoted(path))
            await self._do(Unlink(place.parent, place.name, self._caller), path)
            tally.succeed()
        elif recursive:
            await self.remove_tree(place, found, tally)
        else:
            raise os_failure(errno.EISDIR, quoted(path))

    async def remove_tree(self, place: Place, found: Attributes, tally: Tally) -> None:
        """Remove as much of a tree as can be removed."""
        removal = Removal(
            Files(self._access.env, self._client, self._caller, lasts=True),
            Keep.BY_AGE,
            fail=tally.fail,
            succeed=tally.succeed,
            at_once=self._access.settings.limits.parallel_files,
        )
        await removal.run(trees.Item(place.parent, place.name, found), place.path)

    async def rmdir(self, path: bytes) -> None:
        place = await self._tree.place(path)
        await self._do(RemoveDirectory(place.parent, place.name, self._caller), path)

    async def copy(self, source: bytes, target: bytes) -> None:
        found, place = await self._tree.find(source), await self._tree.end(target)
        old, files = await self._tree.at(place), files_of(self._access)
        leftovers = Leftovers(files.env, self._client, is_gateway=False)
        copier = Copier(files, files, trees.Progress(), leftovers.temporary_name)
        if not stat.S_ISDIR(found.mode):
            if old is not None:
                must_be_replaceable(old, self._access, target)
            with reading(target, source):
                file = await files.open(found.inode)
                await copier.file(file, place.parent, place.name, replaces=old)
            return
        if old is not None:
            raise os_failure(errno.EEXIST, quoted(target))
        with reading(target, source):
            if await self._tree.is_within(place.parent, found.inode):
                raise os_failure(errno.EINVAL)
            items = await trees.survey(files, trees.Item(0, b"", found), trees.Progress())
            async with leftovers.tree(place.parent) as temporary:
                await copier.tree(items, place.parent, temporary)
                await files.show(place.parent, temporary, place.name)

    async def list_xattrs(self, path: bytes) -> Sequence[bytes]:
        with naming(path):
            return await self._client.list_xattrs((await self._tree.find(path)).inode, self._caller)

    async def get_xattr(self, path: bytes, name: bytes) -> bytes:
        inode = (await self._tree.find(path)).inode
        with naming(path):
            return await self._client.get_xattr(inode, name, self._caller)

    async def set_xattr(self, path: bytes, name: bytes, value: bytes | None) -> None:
        inode = (await self._tree.find(path)).inode
        if value is None:
            await self._do(RemoveXattr(inode, name, self._caller), path)
        else:
            await self._do(SetXattr(inode, name, value, 0, self._caller), path)

    async def trash(self, path: bytes, *, recursive: bool) -> list[Version]:
        lost = TrashCan(self._client, self._caller).below(path, recursive=recursive)
        return [version_of(one.path, one) async for one in lost]

    async def versions(self, path: bytes) -> list[Version]:
        found = await cluster_history.all_versions(self._access, path)
        return [version_of(path, one) for one in found]

    async def restore(self, path: bytes, id: int | str | None) -> None:
        await cluster_history.restore(self._access, path, id)

    async def snapshots(self) -> list[Snapshot]:
        return [snapshot_of(one) for one in (await snapshots.listed(self._client)).snapshots]

    async def create_snapshot(self, name: bytes) -> Snapshot:
        made = (await snapshots.create(self._client, name)).snapshot
        assert made is not None
        return snapshot_of(made)

    async def remove_snapshot(self, name: bytes) -> None:
        found = snapshots.named(await snapshots.listed(self._client), name)
        await snapshots.remove(self._client, found)

    @cached_property
    def _search(self) -> ClusterSearch:
        from dfs.library.cluster_search import ClusterSearch  # file commands start faster without

        return ClusterSearch(self._access)

    async def search(
        self, path: bytes, query: SearchQuery, limit: int, cursor: str | None
    ) -> Matches:
        page = await self._search.page(path, query, limit, cursor)
        entries = [
            Entry(os.fsdecode(node.name), os.fsdecode(node.path), stat_of(node.attributes))
            for node, _ in page.matches
        ]
        return Matches(entries, page.cursor, page.is_complete)

    def feed(self, path: bytes, cursor: str | None) -> Feed:
        if self._caller.uid:
            raise Failure(Code.CONFIG, "only root may read all changes", errno=errno.EPERM)
        since = None if cursor is None else positions_in(cursor)
        return ClusterFeed(Follower(self._client, path), since)

    async def _do(self, operation: Operation, path: bytes) -> None:
        with naming(path):
            await S3Rules(self._client, self._client.root_inode).check(operation)
            await self._client.perform(operation)
