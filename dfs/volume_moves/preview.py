"""Finds what a move cannot keep, and who uses the volume, so that operators know beforehand."""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from dfs.admin.formatting import counted
from dfs.client import Client, classes, snapshots
from dfs.client.shards.moves import Move
from dfs.client.shards.places import Places
from dfs.errors import printable, quoted
from dfs.files.walk import Walk
from dfs.messages.sessions import GetOpenFiles, OpenFiles
from dfs.rules.levels import ENCRYPTED_REPLICAS
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.storage_classes import key_of
from dfs.volume_moves import checks, credentials
from dfs.volume_moves.sides import Side


class Preview(NamedTuple):
    """The names of the credentials that will get new secrets, and a line for each drawback."""

    credentials: list[str]
    warnings: list[str]


# It is called before anything changes, and raises to prevent the move.
Review = Callable[[Preview], Awaitable[None]]


async def preview(router: Client, move: Move) -> Preview:
    source, path = await Side.of(router, shard_of(move.source)), quoted(move.path)
    roots = {one.inode for one in (await checks.volumes_in(source.client, move.source)).values()}
    names = [one.credential.name for one in await credentials.of_volumes(source.client, roots)]
    warnings = []
    if in_use := await open_files(router, move.source):
        text = "programs keep their open files in the old copy, and lose what they have written"
        warnings += [*in_use, f"{text} to a shared mapping without msync: stop them first"]
    if names and (taken := (await snapshots.listed(source.client)).snapshots):
        text = f"its credentials lose access to {counted(len(taken), 'snapshot')} and to the trash"
        warnings.append(f"{text}: restores from before the move will need the cluster key")
    target = await router.client_in(move.shard)
    encrypts_replicas = await snapshots.has_level(target, ENCRYPTED_REPLICAS)
    if not encrypts_replicas and await _has_encrypted_files(source, move.source):
        text = f"encrypted files will be in plain text in shard {move.shard} until they are packed"
        warnings.append(f"{text}: run `dfs class apply {path}` after the move")
    return Preview(names, warnings)


async def open_files(router: Client, root: int) -> list[str]:
    """Return a line for each of the first files that other clients have open in a volume."""
    shard = await router.client_of(root)
    found = await shard.cluster_call(GetOpenFiles(root, shard.session), OpenFiles)
    if not found.files:
        return []
    places, lines = await Places.of(router), []
    for inode, own_path, client in found.files:
        path = await places.path(shard, own_path)
        lines.append(f"{quoted(path) if path else f'inode {inode}'} is open: {printable(client)}")
    if more := found.count - len(lines):
        lines.append(f"and {counted(more, 'more open file')}")
    return lines


async def _has_encrypted_files(source: Side, root: int) -> bool:
    if not any(map(key_of, await classes.names(source.client))):
        return False
    files = source.files()
    top = await files.attributes(root)
    async for item in Walk(files, top, hidden="include", vanished="skip", junctions="skip"):
        if key_of(item.attributes.storage_class) and not item.is_folder:
            return True
    return False
