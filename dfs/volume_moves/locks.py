"""Finds the programs that hold file locks in a volume, by flock(2) or fcntl(2).

Their locks would stay in the old copy, and exclude nobody from the new one. Once the volume is
read-only, its leader grants no more (`master.locks.volumes`), so what is found then is complete.
"""

import errno

from dfs.admin.formatting import counted
from dfs.admin.sessions import all_sessions
from dfs.client import Client
from dfs.client.shards.places import Places
from dfs.errors import ignoring, printable, quoted
from dfs.messages.locks import GetLocks, LockedFile, LockOverview
from dfs.volume_moves.checks import refusal
from dfs.volume_moves.sides import path_below

_ASKED_FILES = 1000  # the most that a leader lists
_NAMED_FILES = 5
_LOOK_S = 0.25


async def holders(router: Client, root: int) -> list[str]:
    """Return a line for each of the first locked files."""
    shard = await router.client_of(root)
    found = await shard.cluster_call(GetLocks(_ASKED_FILES, root), LockOverview)
    files = [file for file in found.told if file.held and await _is_in(shard, root, file)]
    if not files:
        return []
    places, lines = await Places.of(router), []
    clients = {one.session: one.client for one in await all_sessions(shard.cluster_call)}
    for file in files[:_NAMED_FILES]:
        path = await places.path(shard, file.path)
        programs = dict.fromkeys(
            f"pid {one.lock.pid} of {printable(clients.get(one.session, 'an ended session'))}"
            for one in file.held
        )
        name = quoted(path) if path else f"inode {file.inode}"
        lines.append(f"{name} is locked by {' and '.join(programs)}")
    if more := len(files) - len(lines):
        lines.append(f"and {counted(more, 'more locked file')}")
    return lines


async def _is_in(shard: Client, root: int, file: LockedFile) -> bool:
    """Leaders before 0.20.0 list the files of all volumes."""
    with ignoring(errno.ENOENT):
        quota = (await shard.attributes(file.inode)).quota
        return bool(quota) and await path_below(shard, root, quota) is not None
    return False


async def must_have_none(router: Client, root: int, *, patience_s: float = 0.0) -> None:
    """Raise Failure, with the holders, unless all locks are released within that time."""
    clock = router.env.clock
    until = clock.monotonic() + patience_s
    while lines := await holders(router, root):
        if clock.monotonic() >= until:
            remedy = "stop those programs, or add --force to let others take the same locks"
            raise refusal(f"{'; '.join(lines)}. Locks do not follow a move: {remedy}")
        await clock.sleep(_LOOK_S)
