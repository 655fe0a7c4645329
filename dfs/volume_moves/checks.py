"""Finds the volume at a path, and refuses a move that cannot succeed. It changes nothing."""

import errno
from collections.abc import Sequence

from dfs.admin import placement, volumes
from dfs.admin.formatting import human_bytes
from dfs.admin.operator import Operator
from dfs.client import Client, classes, erasure
from dfs.client.shards import crossings, moves, places
from dfs.client.shards.moves import VOLUME, Move, Stage, path_in
from dfs.client.tree import Place, naming
from dfs.errors import Code, Failure, quoted
from dfs.files.documents import Documents
from dfs.files.walk import Walk
from dfs.gateway.web.editing.log import Head
from dfs.layout import NAME_MAX_BYTES, ROOT_INODE
from dfs.messages.volumes import GetVolumes, Volumes, VolumeStatus
from dfs.rules.namespace import flags
from dfs.rules.namespace.paths import HIDDEN, base_name
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.storage_classes import key_of
from dfs.volume_moves.sides import Side, path_below


def refusal(text: str) -> Failure:
    return Failure(Code.CONFIG, text)


async def root_at(session: Operator, path: bytes) -> int:
    """Return the root of the volume at that path, also if it cannot be used."""
    if session.caller.uid != 0:
        raise Failure(Code.ERRNO, "only root moves volumes", errno=errno.EPERM)
    home = session.client.first_client
    if home.shard:
        raise refusal("a move needs all shards: use the configuration of shard 0")
    if home.shared.sessions.serves_until_ns:
        raise refusal("this cluster is a read-only mirror: move the volume at its source")
    if not path.strip(b"/") or path.lstrip(b"/").startswith(HIDDEN):
        raise refusal(f"{quoted(path)} is no volume: `dfs volume list` shows all")
    place = await session.tree.place(path)
    with naming(path):
        found = await (await session.client.client_of(place.parent)).lookup(
            place.parent, place.name
        )
    if found.flags & flags.JUNCTION:
        return found.rdev
    if await volumes.find(session.client, found.inode) is None:
        raise refusal(f"{quoted(path)} is no volume: run `dfs volume create` first")
    if (await session.client.attributes(place.parent)).quota:
        raise _below_quota(path)
    return found.inode


def _below_quota(path: bytes) -> Failure:
    return refusal(f"{quoted(path)} lies below a quota or volume, which ends at its shard")


async def entry_of(router: Client, root: int) -> int:
    """Return the inode that has a volume's name: its root, or a junction; 0 for none."""
    return await places.junction_of(router, root) if shard_of(root) else root


async def places_of(router: Client, root: int) -> list[Place]:
    """Return the names that lead to a volume now. Raises Failure if it has none."""
    if not (entry := await entry_of(router, root)):
        raise refusal(f"volume {root} is detached: run `dfs volume attach {root} PATH` first")
    return await moves.places_to(router.first_client, entry, ROOT_INODE)


async def record_about(router: Client, root: int) -> Move | None:
    """Return the record of the volume's move away, or else of the one that has brought it."""
    known = await moves.listed(router)
    found = [one for one in known if one.source == root]
    found += [one for one in known if one.target == root and one.is_decided]
    return next((one for one in found if one.is_unfinished), found[0] if found else None)


async def next_attempt(router: Client, root: int, shard: int, before: Move | None) -> Move:
    """Its number is also above that of the move which has brought the volume, and released it."""
    attempt = max([router.now_ns(), *(one.attempt + 1 for one in await moves.listed(router))])
    path, old_path = (await places_of(router, root))[-1].path, path_in(root, VOLUME)
    if shard_of(root):
        roots = await places.volume_roots(await router.client_of(root))
        old_path = next((b"/" + name for name, one in roots.items() if one == root), b"")
    if not old_path:
        raise crossings.missing(root)
    token = b"-%x" % attempt
    name = base_name(path).lstrip(b".")[: NAME_MAX_BYTES - len(token)] + token
    new_path = b"/" + name if shard else path_in(root, VOLUME)
    former = before.all_buckets if before else ()
    return Move(
        root, shard, attempt, Stage.COPYING, path, old_path, new_path, former_buckets=former
    )


async def volumes_in(shard: Client, root: int) -> dict[bytes, VolumeStatus]:
    """Return the volume and those nested in it, by their paths within it."""
    found, page = dict[bytes, VolumeStatus](), Volumes((), ends=False)
    while not page.ends:
        after = page.volumes[-1].inode if page.volumes else 0
        page = await shard.cluster_call(GetVolumes(after), Volumes)
        for one in page.volumes:
            if (path := await path_below(shard, root, one.inode)) is not None:
                found[path] = one
    return found


async def must_be_movable(router: Client, source: Side, root: int) -> None:
    home, place = router.first_client, (await places_of(router, root))[-1]
    if (await home.attributes(place.parent)).quota:
        raise _below_quota(place.path)
    known = await volumes.find(source.client, root)
    if known is None or not known.is_ready:
        raise refusal(f"{quoted(place.path)} is unfinished: run `dfs volume create` again")
    for found in (await source.client.attributes(root), await home.attributes(place.parent)):
        if found.flags & flags.FIXED:
            text = f"{quoted(place.path)} or its directory is {flags.describe(found.flags)}"
            raise refusal(f"{text}: change that with chattr first")
    await _must_be_at_rest(source, root)


async def _must_be_at_rest(source: Side, root: int) -> None:
    """An erasure would miss the copy, and an editor could not save what people have typed."""
    shard = source.client
    async for report in erasure.reports(shard):
        if report.is_pending:
            remedy = f"`dfs erasure {report.id} --now --wait` finishes it"
            raise refusal(f"erasure {report.id} is not finished: {remedy}")
    if name := await edited_file(shard, root):
        raise refusal(f"{quoted(name)} is open in the editor: wait until it is closed")


async def edited_file(shard: Client, root: int) -> bytes:
    """Return the name of a file of the volume that is open in the editor; b"" for none."""
    async for _, head in Documents(shard.env, shard, Head, "edits").each():
        if await path_below(shard, root, head.folder) is not None:
            return head.name
    return b""


async def class_numbers(source: Client, target: Client) -> dict[int, int]:
    """Return the target's number of each class. One with a key must have a key there, too."""
    there = {name.lower(): number for number, name in (await classes.names(target)).items()}
    numbers = dict[int, int]()
    for number, name in (await classes.names(source)).items():
        if name.lower() not in there:
            raise refusal(f"shard {target.shard} lacks the class {name}: run `dfs shard sync`")
        numbers[number] = there[name.lower()]
        if key_of(number) and not key_of(numbers[number]):
            raise refusal(f"the class {name} has no key in shard {target.shard}: see `dfs class`")
    return numbers


async def must_allow_region(target: Client, inside: Sequence[VolumeStatus]) -> None:
    for region in dict.fromkeys(one.region for one in inside):
        try:
            await placement.must_be_in(target, region)
        except Failure as failure:
            if failure.code is not Code.CONFIG:
                raise
            text = f"the volume is bound to the region {region!r}, and shard {target.shard}"
            raise refusal(f"{text} is not in it: see `dfs shard list`") from None


async def use_of(side: Side, path: bytes) -> tuple[int, int]:
    """Count the files and bytes below a directory without a quota."""
    top, files = await side.tree.find_or_none(path), side.files()
    if top is None:
        return 0, 0
    count = size_bytes = 0
    async for item in Walk(files, top, hidden="include", vanished="skip", junctions="skip"):
        count += 1
        size_bytes += item.attributes.allocated_bytes
    return count, size_bytes


async def must_have_space(target: Client, size_bytes: int) -> None:
    free_bytes = (await target.stat_fs()).available_bytes
    if size_bytes > free_bytes:
        text = f"the volume needs {human_bytes(size_bytes)}, and shard {target.shard} has"
        text += f" {human_bytes(free_bytes)} of free space: add disks, or choose another shard"
        raise Failure(Code.ERRNO, text, errno=errno.ENOSPC)
