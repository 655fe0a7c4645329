"""Makes, lists and removes volumes, for the command line and the administrators' pages.

A quota tolerates hard links that crossed its border before it was set, and a volume does not. So a
walk compares each file's link count with its names inside. If that ends early, or finds such links,
the volume stays unfinished and gets no credentials. Repeating the command finishes the work.
"""

from __future__ import annotations

import errno
import stat
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from dfs.admin import junctions, placement, quota_trees
from dfs.admin.formatting import counted
from dfs.client.paging import entries_of
from dfs.client.shards import moves
from dfs.client.shards.clients import naming_shard
from dfs.client.shards.moves import Stage
from dfs.client.shards.places import in_all_shards, volume_roots
from dfs.client.tree import Place, base_name, join, naming
from dfs.errors import Code, Failure, ignoring, os_failure, quoted
from dfs.messages.common import Attributes
from dfs.messages.operations import MakeDirectory, SetAttributes
from dfs.messages.shards import BindVolume
from dfs.messages.volumes import GetVolumes, SetVolume, Volumes, VolumeStatus, VolumeStep
from dfs.rules.namespace.rights import check_volume_place
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.tasks.depth_first import DepthFirst

if TYPE_CHECKING:
    from dfs.admin.operator import Operator
    from dfs.client import Client

LINKS_SHOWN = 10
PRIVATE = 0o700
OnEntry = Callable[[], object]


class Terms(NamedTuple):
    """The arguments of `create` that say how a volume shall be."""

    size: int | None = None
    files: int | None = None
    retained: int | None = None
    owner: tuple[int, int] | None = None
    region: str | None = None
    on_entry: OnEntry = lambda: None


async def create(
    session: Operator,
    path: bytes,
    *,
    size: int | None = None,
    files: int | None = None,
    retained: int | None = None,
    owner: tuple[int, int] | None = None,
    on_entry: OnEntry = lambda: None,
    shard: int | None = None,
    region: str | None = None,
) -> int:
    """Make a new or existing directory a volume, or change its limits. Returns its inode.

    `region` binds it to one; "" ends that, and None leaves it as it is.
    """
    _must_be_root(session)
    existing = await session.tree.find_or_none(path)
    if existing is None:
        above = await _nearest_directory(session, path)
        placed = await placement.choose(session.client, above, path, shard=shard, region=region)
        is_elsewhere, region = placed.shard != shard_of(above.inode), placed.region or None
    else:
        check_volume_place(existing.inode)
        if not stat.S_ISDIR(existing.mode):
            raise os_failure(errno.ENOTDIR, quoted(path))
        if shard not in (None, shard_of(existing.inode)):
            text = f"{quoted(path)} exists already in shard {shard_of(existing.inode)}"
            raise Failure(Code.CONFIG, f"{text}: leave out --shard, then run `dfs volume move`")
        if region is None and await find(session.client, existing.inode) is None:
            above = await session.client.lookup(existing.inode, b"..")
            region = await placement.spread_of(session.client, above.inode) or None
        await placement.must_be_in(await session.client.client_of(existing.inode), region or "")
        is_elsewhere = False

    terms = Terms(size, files, retained, owner, region, on_entry)
    if is_elsewhere:
        return await create_in(session, path, placed.shard, terms)
    await _make_directories(session, path, junctions.MODE)
    return await set_up(session, path, terms)


async def set_up(session: Operator, path: bytes, terms: Terms) -> int:
    """Make the directory at that path a volume. Returns its inode."""
    await quota_trees.set_quota(session, path, terms.size, terms.files)
    inode = await prepare(session, path, retained=terms.retained, on_entry=terms.on_entry)
    if terms.region is not None:
        await session.client.cluster_call(BindVolume(inode, terms.region))
    if terms.owner is not None:
        uid, gid = terms.owner
        await session.client.perform(SetAttributes(inode, session.caller, uid=uid, gid=gid))
    return inode


async def create_in(
    session: Operator, path: bytes, number: int, terms: Terms, mode: int = junctions.MODE
) -> int:
    """Make a new volume in another shard. If a step is refused, the root is removed again."""
    shard = await session.client.client_in(number)
    await _make_directories(session, _above(path), PRIVATE)
    place = await session.tree.place(path)
    with naming_shard(shard):
        own_path, root = await junctions.make_root(session, shard, place, mode)
    try:
        await set_up(junctions.InShard(shard, session.caller), own_path, terms)
        await junctions.attach(session, place, root)
    except Failure as failure:
        if failure.code in (Code.ERRNO, Code.CONFIG):  # otherwise the junction may exist
            with suppress(Failure):
                await junctions.remove_root(shard, root, session.caller)
        raise
    return root


async def attach(session: Operator, root: int, path: bytes) -> None:
    """Have a new name lead to a volume that has no junction."""
    _must_be_root(session)
    shard = await session.client.client_of(root)
    names = await junctions.detached(session.client, shard) if shard.shard else {}
    if root not in names:
        raise Failure(Code.CONFIG, f"{root} is no detached volume: `dfs volume list` shows them")
    await _make_directories(session, _above(path), PRIVATE)
    await junctions.attach(session, await session.tree.place(path), root)
    known = await find(shard, root)
    is_read_only = shard.shared.sessions.serves_until_ns or (known is not None and known.hold)
    if not is_read_only:  # its creation may have ended early
        await create(junctions.InShard(shard, session.caller), b"/" + names[root])


async def detach(session: Operator, path: bytes) -> int:
    """Remove a volume's junction, and return its root. Its shard need not answer."""
    place = await session.tree.place(path)
    root = await junctions.root_at(session, place)
    if not root:
        raise Failure(Code.CONFIG, f"{quoted(path)} is no volume of another shard than 0")
    await junctions.detach(session, place, root)
    return root


def _must_be_root(session: Operator) -> None:
    if session.caller.uid != 0:
        raise Failure(Code.ERRNO, "only root makes volumes", errno=errno.EPERM)


async def _nearest_directory(session: Operator, path: bytes) -> Attributes:
    """Return the last directory on the path that exists."""
    while (found := await session.tree.find_or_none(path := _above(path))) is None:
        pass
    return found


def _above(path: bytes) -> bytes:
    return path.rstrip(b"/").rpartition(b"/")[0]


async def prepare(
    session: Operator, path: bytes, *, retained: int | None = None, on_entry: OnEntry = lambda: None
) -> int:
    """Make a directory with a quota ready for credentials, unless it is. Returns its inode."""
    client = session.client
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
    """Make a volume a directory with a quota again. Its files stay.

    Behind a junction there can only be a volume. So such a one must be empty, and goes altogether.
    """
    if base_name(path) not in (b"", b".", b".."):
        place = await session.tree.place(path)
        if root := await junctions.root_at(session, place):
            await remove_with_junction(session, place, root)
            return
    inode = (await session.tree.find(path)).inode
    if await find(session.client, inode) is None:
        raise Failure(Code.CONFIG, f"{quoted(path)} is no volume: `dfs volume list` shows all")
    await session.client.cluster_call(SetVolume(inode, VolumeStep.REMOVE))


async def must_have_no_credentials(client: Client, root: int) -> None:
    if (known := await find(client, root)) is not None and known.credentials:
        text = f"the volume has credentials: revoke {', '.join(known.credentials)} first"
        raise Failure(Code.CONFIG, text, errno=errno.EBUSY)


async def remove_with_junction(session: Operator, place: Place, root: int) -> None:
    _must_be_root(session)
    shard = await session.client.client_of(root)
    await must_have_no_credentials(shard, root)
    if root not in (await volume_roots(shard)).values():
        for move in await moves.listed(session.client):
            if move.target == root and move.stage is not Stage.DISCARDED:
                text = f"{quoted(place.path)} is lost here, but its move has left an old copy"
                raise Failure(Code.CONFIG, f"{text}: `dfs volume move --abort` brings that back")
    try:
        await junctions.remove_root(shard, root, session.caller)
    except Failure as failure:
        if failure.errno != errno.ENOTEMPTY:
            raise
        text = f"{quoted(place.path)} is in shard {shard.shard}, where files need a volume"
        raise Failure(
            Code.CONFIG, f"{text}: move or remove them first", errno=failure.errno
        ) from None
    await junctions.detach(session, place, root)


async def listed(
    client: Client, on_failure: Callable[[Failure], None] | None = None
) -> list[VolumeStatus]:
    """Return all volumes, by path. `on_failure`: see `Client.clients`."""

    def rows_of(page: Volumes) -> tuple[VolumeStatus, ...]:
        return page.volumes

    return await in_all_shards(client, GetVolumes, rows_of, on_failure)


async def find(client: Client, inode: int) -> VolumeStatus | None:
    page: Volumes = await (await client.client_of(inode)).cluster_call(GetVolumes(inode - 1))
    return next((volume for volume in page.volumes if volume.inode == inode), None)


async def _make_directories(session: Operator, path: bytes, mode: int) -> None:
    """Missing directories above a volume are private, since its clients may act as any user."""
    if await session.tree.find_or_none(path) is not None:
        return
    await _make_directories(session, _above(path), PRIVATE)
    place = await session.tree.place(path)
    with naming(path):
        await session.client.perform(MakeDirectory(place.parent, place.name, mode, session.caller))


async def _crossing_links(client: Client, top: int, path: bytes, on_entry: OnEntry) -> list[bytes]:
    """Return a path of each file below the directory that also has a name elsewhere."""
    names = Counter[int]()
    suspects: dict[int, bytes] = {}
    entered = {top}  # a directory that is renamed meanwhile may be met twice

    async def entries(above: tuple[bytes, Attributes]) -> AsyncIterator[tuple[bytes, Attributes]]:
        with ignoring(errno.ENOENT):
            async for entry in entries_of(client, above[1].inode):
                if entry.attributes.inode not in entered:
                    yield join(above[0], entry.name), entry.attributes

    first = path, await client.attributes(top)
    async for at, found in DepthFirst(first, entries, lambda one: stat.S_ISDIR(one[1].mode)):
        on_entry()
        if stat.S_ISDIR(found.mode):
            entered.add(found.inode)
        elif found.nlink > 1 or found.quota not in entered:
            names[found.inode] += 1
            suspects.setdefault(found.inode, at)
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
