"""`dfs linger`: delays the shutdown of a server's machine until mounts have written their data.

The package runs it before it stops a machine's servers. It waits for the mounts of this machine. It
waits for all mounts if the cluster may not be writable without this machine: because it is too
small, because a server is away, or because another machine shuts down, too. Each shard with a
server on this machine is judged by itself.

Machines recognize each other by the descriptions of their sessions. So no state is needed, and
masters of any release will do.
"""

import glob
import logging
import os
import re
from collections.abc import Sequence

import click
import trio

from dfs import config
from dfs.admin.chunkservers import count_machines
from dfs.admin.sessions import all_sessions
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.numbers import Seconds
from dfs.client import Client, open_client
from dfs.client.shards.clients import with_each
from dfs.errors import Code, Failure
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.sessions import SessionState, SessionStatus
from dfs.runtime import Env
from dfs.runtime.real import RealEnv

SERVER_FILES = ("/etc/dfs/chunkserver.toml", "/etc/dfs/master.toml")
INSTANCE_FILES = "/etc/dfs/chunkserver-*.toml"  # of dfs-chunkserver@.service
MASTER_FILES = "/etc/dfs/master-*.toml"  # of dfs-master@.service
TIMEOUT_S = 90.0
GATHER_S = 3.0  # for other machines to show that they shut down, too
LOOK_S = 0.25
NO_LEADER_S = 5.0  # more than a failover; after that the masters have stopped
ENOUGH = 3  # masters, and machines with chunkservers, so that one of them may be away
SHUTTING_DOWN = " is shutting down"
_MOUNT = re.compile(
    r"(\S+) pid \d+ /.*", re.DOTALL
)  # as `fuse.lifecycle.mounting` describes itself


@click.command("linger")
@click.argument("files", metavar="[FILE]...", nargs=-1)
@click.option(
    "--timeout",
    type=Seconds(min=0.1),
    default=TIMEOUT_S,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait at most.",
)
def command(files: tuple[str, ...], timeout: float) -> int:
    """Wait until this machine's servers may stop without failing the last writes of mounts.

    Waits for the mounts of this machine. If other servers are away or shut down as well, it waits
    for all mounts. Exits with 1 if some are left after the timeout.

    FILE is the configuration of a master or chunkserver; for each shard the first one that exists
    counts. The default is those in /etc/dfs.
    """
    instances = (*sorted(glob.glob(INSTANCE_FILES)), *sorted(glob.glob(MASTER_FILES)))
    shards = settings_by_shard(files or (*SERVER_FILES, *instances))
    logging.basicConfig(level=logging.CRITICAL)
    left = trio.run(linger_in_all, RealEnv("cli"), shards, os.uname().nodename, timeout)
    if left:
        output.complain(f"still mounted after {timeout:g} s: {_named(left)}")
    return Exit.FAILURE if left else Exit.OK


def settings_by_shard(files: Sequence[str]) -> list[config.Client]:
    """A client's settings for each shard of these servers. Only the first file has to be valid."""
    first = settings_of(files)
    found = {first.shard: first}
    for path in filter(os.path.exists, files):
        try:
            settings = settings_of([path])
        except Failure as failure:
            output.remark(failure.message)
        else:
            found.setdefault(settings.shard, settings)
    return list(found.values())


def settings_of(files: Sequence[str]) -> config.Client:
    """A client's settings, from the first of these servers' files that exists."""
    path = next(filter(os.path.exists, files), None)
    if path is None:
        text = f"{', '.join(files)}: no such file; name that of a master or a chunkserver"
        raise Failure(Code.CONFIG, text)
    server: config.Master | config.Chunkserver
    try:
        server = config.load(config.Chunkserver, path)
        masters = server.masters
    except Failure:
        server = config.load(config.Master, path)
        masters = tuple(server.masters.values())
    limits = config.ClientLimits(retry_for_s=NO_LEADER_S)
    about = server.cluster, server.key_file, masters, server.rpc, limits
    return config.Client(*about, encrypt=server.encrypt, shard=server.shard)


async def linger_in_all(
    env: Env, shards: Sequence[config.Client], host: str, timeout_s: float
) -> list[str]:
    """Like `linger`, in these shards at once. A failure in one does not end the others' wait."""
    left: list[str] = []

    async def in_shard(settings: config.Client) -> None:
        left.extend(await linger(env, settings, host, timeout_s))

    await with_each(shards, in_shard)
    return sorted(set(left))


async def linger(env: Env, settings: config.Client, host: str, timeout_s: float) -> list[str]:
    """Return when the servers of `host` may stop. Returns the mounts that time ran out for."""
    left: list[str] = []
    try:
        async with open_client(env, settings, host + SHUTTING_DOWN) as client:
            with env.clock.move_on_after(timeout_s):
                await _wait(client, host, left)
    except Failure as failure:
        if not failure.retryable:
            raise
        output.remark(f"no master leads, so mounts cannot write: {failure.message}")
        return []
    return left


async def _wait(client: Client, host: str, left: list[str]) -> None:
    """Keep `left` up to date, until it is empty."""
    clock, is_needed = client.shared.env.clock, False
    gathered_at = clock.monotonic() + GATHER_S
    while True:
        is_gathered = clock.monotonic() >= gathered_at
        sessions = await _live_sessions(client)
        mounts = [(s.client, m[1]) for s in sessions if (m := _MOUNT.fullmatch(s.client))]
        others = (s for s in sessions if s.session != client.session)
        is_needed = is_needed or any(s.client.endswith(SHUTTING_DOWN) for s in others)
        waits_for_all = is_needed or not is_gathered
        if not waits_for_all:
            waits_for_all = not _has_spare(await client.cluster_call(GetClusterStatus()))
        awaited = sorted(name for name, where in mounts if waits_for_all or where == host)
        if awaited and awaited != left:
            output.remark(f"waiting for {_named(awaited)}")
        left[:] = awaited
        if not left:
            return
        await clock.sleep(LOOK_S)


async def _live_sessions(client: Client) -> list[SessionStatus]:
    found = await all_sessions(client.cluster_call)
    return [s for s in found if s.state in (SessionState.ALIVE, SessionState.AWAITED)]


def _has_spare(status: ClusterStatus) -> bool:
    """Whether all servers are there, and enough of them that one machine may be away."""
    are_there = all(m.reachable for m in status.masters) and all(s.alive for s in status.servers)
    return are_there and min(len(status.masters), count_machines(status.servers)) >= ENOUGH


def _named(mounts: Sequence[str]) -> str:
    return ", ".join(mounts[:3]) + (f" and {len(mounts) - 3} more" if len(mounts) > 3 else "")
