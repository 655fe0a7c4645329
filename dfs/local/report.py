"""`dfs local status`: lists the processes and mounts of the cluster."""

from dataclasses import asdict, dataclass, replace
from typing import Any

from dfs import config
from dfs.client.masters.direct_queries import ask_all, leader_among
from dfs.daemon.mountinfo import mount_table
from dfs.local import configure, processes, state
from dfs.local.layout import GATEWAY, MASTER, MOUNT, SEARCH, WEB, Member, Root
from dfs.local.state import State
from dfs.runtime import Env

_ASK_TIMEOUT_S = 2.0


@dataclass(frozen=True)
class Row:
    """One process. `pid` is None if it does not run. The `address` of a mount is its directory.

    `metrics` is the address of its metrics, or "".
    """

    role: str
    id: int
    pid: int | None
    address: str
    data_dir: str
    alive: bool
    leader: bool
    metrics: str
    shard: int = 0


async def report(env: Env, root: Root) -> list[Row]:
    """Return all processes of the cluster. Raises Failure(CONFIG) when there is no cluster."""
    known = state.must_load(root)
    servers, leader = [], ""
    for own in map(root.of_shard, range(known.shards)):
        if (of_shard := state.load(own)) is not None:
            leader = await _leader_address(env, own, of_shard)
            servers += [_row(own, of_shard, member, leader) for member in of_shard.members()]
            if known.web and own.shard:
                searcher = _row(own, of_shard, Member(SEARCH, 1), leader)
                servers.append(replace(searcher, metrics=""))
    gateways = [_row(root, known, Member(GATEWAY, 1), leader)] if known.s3 else []
    gateways += [_row(root, known, Member(role, 1), leader) for role in (WEB, SEARCH) if known.web]
    mounts = [_row(root, known, member, leader) for member in known.mount_members()]
    return servers + gateways + mounts


async def _leader_address(env: Env, root: Root, known: State) -> str:
    masters = [member for member in known.members() if member.role == MASTER]
    if not any(processes.running(root, member) for member in masters):
        return ""
    settings = config.load(config.Client, root.client_config)
    leader = leader_among(await ask_all(env, settings, _ASK_TIMEOUT_S))
    return leader.address if leader else ""


def _row(root: Root, known: State, member: Member, leader: str) -> Row:
    process = processes.running(root, member)
    address = known.mounts[member.id] if member.role == MOUNT else known.address(member)
    return Row(
        role=member.role,
        id=member.id,
        pid=process.pid if process else None,
        address=address,
        data_dir="" if member.role in (GATEWAY, WEB, MOUNT) else root.data(member),
        alive=process is not None,
        leader=bool(leader) and address == leader,
        metrics=configure.metrics_listen(root, known, member),
        shard=root.shard,
    )


def mounted(rows: list[Row]) -> list[str]:
    """Return the directories at which the cluster is mounted now."""
    directories = {entry.mountpoint for entry in mount_table()}
    return [
        row.address
        for row in rows
        if row.role == MOUNT and row.alive and row.address in directories
    ]


def as_dict(rows: list[Row]) -> dict[str, Any]:
    """Return the data for `--json`."""
    return {"processes": [asdict(row) for row in rows], "mounts": mounted(rows)}
