"""Makes, lists and removes volumes, for the command line and the administrators' pages.

A quota tolerates hard links that crossed its border before it was set, and a volume does not. So a
walk compares each file's link count with its names inside. If that ends early, or finds such links,
the volume stays unfinished and gets no credentials. Repeating the command finishes the work.
"""

from __future__ import annotations

import errno
import stat
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING

from dfs.admin import quota_trees
from dfs.admin.formatting import counted
from dfs.client.paging import Pages, entries_of
from dfs.client.snapshots import has_level
from dfs.client.tree import join, naming
from dfs.errors import Code, Failure, ignoring, quoted
from dfs.messages.operations import MakeDirectory, SetAttributes
from dfs.messages.volumes import GetVolumes, SetVolume, Volumes, VolumeStatus, VolumeStep
from dfs.namespace.rights import check_volume_place
from dfs.upgrade.levels import LEVELS, TENANTS

if TYPE_CHECKING:
    from dfs.admin.operator import Operator
    from dfs.client import Client

LINKS_SHOWN = 10
OnEntry = Callable[[], object]


async def create(
    session: Operator,
    path: bytes,
    *,
    size: int | None = None,
    files: int | None = None,
    retained: int | None = None,
    owner: tuple[int, int] | None = None,
    on_entry: OnEntry = lambda: None,
) -> int:
    """Make a new or existing directory a volume, or change its limits. Returns its inode."""
    await must_have_level(session.client, "volumes")
    if session.caller.uid != 0:
        raise Failure(Code.ERRNO, "only root makes volumes", errno=errno.EPERM)
    await _make_directories(session, path, 0o755)
    check_volume_place((await session.tree.find(path)).inode)
    await quota_trees.set_quota(session, path, size, files)
    inode = await prepare(session, path, retained=retained, on_entry=on_entry)
    if owner is not None:
        await session.client.perform(
            SetAttributes(inode, session.caller, uid=owner[0], gid=owner[1])
        )
    return inode


async def prepare(
    session: Operator, path: bytes, *, retained: int | None = None, on_entry: OnEntry = lambda: None
) -> int:
    """Make a directory with a quota ready for credentials, unless it is. Returns its inode."""
    client = session.client
    await must_have_level(client, "volumes")
    found = await session.tree.find(path)
    if found.quota != found.inode:
        raise Failure(Code.CONFIG, f"{quoted(path)} is no volume: run `dfs volume create` first")
    known = await find(client, found.inode)
    if known is None or retained is not None:
        await client.cluster_call(SetVolume(found.inode, VolumeStep.BEGIN, retained))
    if known is None or not known.is_ready:
        if crossing := await _crossing_links(client, found.inode, path, on_entry):
            raise _refusal(crossing)
        await client.cluster_call(SetVolume(found.inode, VolumeStep.FINISH))
    return found.inode


async def remove(session: Operator, path: bytes) -> None:
    """Make a volume a directory with a quota again. Its files stay."""
    await must_have_level(session.client, "volumes")
    inode = (await session.tree.find(path)).inode
    if await find(session.client, inode) is None:
        raise Failure(Code.CONFIG, f"{quoted(path)} is no volume: `dfs volume list` shows all")
    await session.client.cluster_call(SetVolume(inode, VolumeStep.REMOVE))


async def listed(client: Client) -> list[VolumeStatus]:
    """Return all volumes, by path."""
    if not await has_level(client, TENANTS):
        return []
    pages: Pages[GetVolumes, Volumes] = Pages(
        client.cluster_call,
        GetVolumes(),
        lambda _, page: None if page.ends else GetVolumes(page.volumes[-1].inode),
    )
    found = [volume async for page in pages for volume in page.volumes]
    return sorted(found, key=lambda volume: volume.path)


async def find(client: Client, inode: int) -> VolumeStatus | None:
    page: Volumes = await client.cluster_call(GetVolumes(inode - 1))
    return next((volume for volume in page.volumes if volume.inode == inode), None)


async def must_have_level(client: Client, feature: str) -> None:
    if not await has_level(client, TENANTS):
        text = f"{feature} begin when all servers run dfs {LEVELS[TENANTS].release} or newer"
        raise Failure(Code.CONFIG, f"{text}: see `dfs status`")


async def _make_directories(session: Operator, path: bytes, mode: int) -> None:
    """Missing directories above a volume are private, since its clients may act as any user."""
    if await session.tree.find_or_none(path) is not None:
        return
    await _make_directories(session, path.rstrip(b"/").rpartition(b"/")[0], 0o700)
    place = await session.tree.place(path)
    with naming(path):
        await session.client.perform(MakeDirectory(place.parent, place.name, mode, session.caller))


async def _crossing_links(client: Client, top: int, path: bytes, on_entry: OnEntry) -> list[bytes]:
    """Return a path of each file below the directory that also has a name elsewhere."""
    names = Counter[int]()
    suspects: dict[int, bytes] = {}
    entered = {top}  # a directory that is renamed meanwhile may be met twice
    waiting = [(top, path)]
    while waiting:
        directory, above = waiting.pop()
        with ignoring(errno.ENOENT):
            async for entry in entries_of(client, directory):
                on_entry()
                found = entry.attributes
                if stat.S_ISDIR(found.mode):
                    if found.inode not in entered:
                        entered.add(found.inode)
                        waiting.append((found.inode, join(above, entry.name)))
                elif found.nlink > 1 or found.quota not in entered:
                    names[found.inode] += 1
                    suspects.setdefault(found.inode, join(above, entry.name))
    crossing = []
    for inode, at in suspects.items():
        with ignoring(errno.ENOENT):
            now = await client.attributes(inode)
            if now.nlink and (now.nlink > names[inode] or now.quota not in entered):
                crossing.append(at)
    return sorted(crossing)


def _refusal(crossing: list[bytes]) -> Failure:
    shown = ", ".join(map(quoted, crossing[:LINKS_SHOWN])) + ", …" * (len(crossing) > LINKS_SHOWN)
    text = f"hard links lead out of the volume from {counted(len(crossing), 'file')}: {shown}"
    remedy = "replace each by a copy, and run `dfs volume create` again"
    return Failure(Code.ERRNO, f"{text}; {remedy}", errno=errno.EXDEV)
