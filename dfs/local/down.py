"""`dfs local down`: unmounts and stops the cluster, chunkservers before masters, or removes it."""

import os
import shutil
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager

import trio

from dfs import config
from dfs.errors import Code, Failure, first_failure, ignoring
from dfs.layout import LAST_SHARD
from dfs.local import mounts, processes, state
from dfs.local.launcher import Launcher
from dfs.local.layout import CHUNKSERVER, GATEWAY, MASTER, MOUNT, SEARCH, WEB, Member, Root
from dfs.local.up import start_servers
from dfs.runtime import Env

_END_S = 10.0
_FORCED_S = 30.0  # for a mount that should only end soon
_SLOW_S = 2.0  # after this time a line says what is being waited for
_MARGIN_S = 5.0
_RESTART_S = 20.0
_HOPELESS_S = 3.0  # for a mount whose masters cannot be started

Report = Callable[[str], None]


async def down(env: Env, root: Root, report: Report, *, force: bool = False) -> None:
    """Stop everything that runs. Raises Failure when a mount is in use, unless `force` detaches it.

    After all processes have ended, this also raises Failure if written data was lost. With `force`
    it only reports that.
    """
    with state.locked(root):
        members = _known_members(root)
        clients = [one for one in members if one.role not in (MASTER, CHUNKSERVER)]
        roots = _shard_roots(root)
        has_masters = True
        if any(processes.running(root, one) for one in clients):
            has_masters = all([await _restart_masters(env, one, report) for one in roots])
        ended = [
            await _end_mount(env, root, member, force, report, has_masters=has_masters)
            for member in members
            if member.role == MOUNT
        ]
        for role in (SEARCH, WEB, GATEWAY, CHUNKSERVER, MASTER):
            await _end_all(env, roots, role, report)
    lost = "; ".join(text for text in ended if text)
    if lost and not force:
        raise Failure(Code.ERRNO, f"{lost} ({root.logs})")
    if lost:
        report(lost)


def purge(root: Root) -> None:
    """Remove ROOT and all its data, but only if it is the root of a cluster.

    The file that identifies it as such is removed last. So if something cannot be removed, such as
    a disk mounted below it, the command can be repeated.
    """
    if not os.path.exists(root.state):
        raise Failure(Code.CONFIG, f"{root.path} holds no cluster ({root.state} is missing)")
    with os.scandir(root.path) as entries:
        others = [entry for entry in entries if entry.path != root.state]
    for entry in others:
        if entry.is_dir(follow_symlinks=False):
            shutil.rmtree(entry.path)
        else:
            os.unlink(entry.path)
    shutil.rmtree(root.path)


def _shard_roots(root: Root) -> list[Root]:
    """Return ROOT, and the directory of each further shard that was ever started."""
    found = (root.of_shard(shard) for shard in range(1, LAST_SHARD + 1))
    return [root, *(one for one in found if os.path.isdir(one.run))]


def _known_members(root: Root) -> list[Member]:
    """Return all processes that were ever started, according to the pid files."""
    try:
        names = sorted(os.listdir(root.run))
    except FileNotFoundError:
        return []
    found = []
    for name in names:
        role, _, number = name.removesuffix(".json").rpartition("-")
        if role in (MASTER, CHUNKSERVER, MOUNT, GATEWAY, WEB, SEARCH) and number.isdigit():
            found.append(Member(role, int(number)))
    return found


async def _restart_masters(env: Env, root: Root, report: Report) -> bool:
    """Start dead servers if clients would wait for them in vain, and then lose their data.

    Returns False if too few masters can run.
    """
    masters = [member for member in _known_members(root) if member.role == MASTER]

    def have_majority() -> bool:
        return 2 * sum(processes.running(root, one) is not None for one in masters) > len(masters)

    if not masters or have_majority():
        return True
    report("too few masters run to take the last writes of mounts and gateways")
    try:
        if (known := state.load(root)) is not None:
            with Launcher() as launcher:
                await start_servers(env, root, known, launcher, _RESTART_S, report)
    except* Failure as failures:
        report(first_failure(failures).message)
        await env.clock.sleep(_SLOW_S)  # other masters may be about to end, too
    return have_majority()


async def _end_mount(
    env: Env, root: Root, member: Member, force: bool, report: Report, *, has_masters: bool
) -> str:
    """End a mount. Returns a sentence about lost data, or "" if all data is durable."""
    directory, process = _mount_point(root, member), processes.running(root, member)
    patience_s, lost, unmounted = _FORCED_S if force else _flushing_s(root), "", False
    if not has_masters:
        patience_s = _HOPELESS_S
    is_loss_known = False
    if directory is not None and mounts.mounted_at(directory) is not None:
        answers = await mounts.answers(env, directory, _END_S)
        if process is None and answers:
            return ""  # another program has mounted something there
        report(f"unmounting {directory}")
        if answers and not has_masters:
            lost = await mounts.unwritten(env, directory, _END_S)
            is_loss_known = True
        elif answers:  # after the unmount it could not report errors any more
            async with _reported_when_slow(env, member, patience_s, report):
                lost = await mounts.sync(env, directory, patience_s)
        unmounted = await _unmount(env, directory, patience_s, force=force, lazy=not answers)
    if lost:  # most of the time was spent on the sync
        patience_s = _END_S if has_masters else _HOPELESS_S
    if process is None or await _mount_ended(env, member, process, patience_s, unmounted, report):
        return lost
    if is_loss_known and unmounted:  # it has waited for a master in vain
        return lost
    return f"{member.name} did not end and was killed: what it had not written out is lost"


async def _mount_ended(
    env: Env,
    member: Member,
    process: processes.Process,
    patience_s: float,
    unmounted: bool,
    report: Report,
) -> bool:
    """Whether the process ended by itself. It gets a signal only if the unmount did not end it."""
    async with _reported_when_slow(env, member, patience_s, report):
        if unmounted and await processes.ended(env, process, patience_s):
            return True
        return await processes.end(env, process, _END_S if unmounted else patience_s)


async def _unmount(env: Env, directory: str, patience_s: float, *, force: bool, lazy: bool) -> bool:
    """Unmount. Returns whether the mount is unused, so that its process ends by itself."""
    try:
        await mounts.unmount(env, directory, patience_s, lazy=lazy)
    except Failure:
        if not force:
            raise
        await mounts.unmount(env, directory, _END_S, lazy=True)
        return False
    return not lazy


def _flushing_s(root: Root) -> float:
    """Return a time longer than all time limits of an ending mount together."""
    try:
        settings = config.load(config.Client, root.client_config)
        mount, limits = settings.mount, settings.limits
    except Failure:  # the mount has to end anyway
        mount, limits = config.Mount(), config.ClientLimits()
    writing_s = max(mount.sync_timeout_s, limits.close_timeout_s)
    return 3 * mount.stop_timeout_s + writing_s + _MARGIN_S


@asynccontextmanager
async def _reported_when_slow(
    env: Env, member: Member, patience_s: float, report: Report
) -> AsyncIterator[None]:
    async def report_later() -> None:
        await env.clock.sleep(_SLOW_S)
        what = f"{member.name} to write out what it still has"
        report(f"waiting for {what}, up to {patience_s:.0f} s")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(report_later)
        yield
        nursery.cancel_scope.cancel()


def _mount_point(root: Root, member: Member) -> str | None:
    """Return the member's mount point, or None if it is not known any more."""
    with ignoring(Code.CONFIG):
        known = state.load(root)
        return known.mounts.get(member.id) if known else None
    return None


async def _end_all(env: Env, roots: Sequence[Root], role: str, report: Report) -> None:
    alive = {
        root.name_of(member): process
        for root in roots
        for member in _known_members(root)
        if member.role == role and (process := processes.running(root, member))
    }
    if alive:
        report(f"stopping {', '.join(alive)}")
    async with trio.open_nursery() as nursery:
        for name, process in alive.items():
            nursery.start_soon(_end, env, name, process, report)


async def _end(env: Env, name: str, process: processes.Process, report: Report) -> None:
    if not await processes.end(env, process, _END_S):
        report(f"{name} did not stop within {_END_S:.0f} s and was killed")
