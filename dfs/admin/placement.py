"""Chooses the shard of a new volume, and keeps the mark of directories that spread their volumes.

A volume goes to the shard with the most free space. New volumes are empty, so many in a row would
all go to the same one. So in a *spread* directory the free space per volume counts. Its mark is an
extended attribute, whose value is the region of its new volumes, or empty.
"""

from __future__ import annotations

import errno
import stat
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from dfs.admin.health.shard_health import NUMBERS_WARNED
from dfs.client.tree import naming
from dfs.errors import Code, Failure, ignoring, os_failure, quoted
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import RemoveXattr, SetXattr
from dfs.messages.shards import ShardStatus
from dfs.rules.namespace.shard_inodes import shard_of

if TYPE_CHECKING:
    from dfs.admin.operator import Operator
    from dfs.client import Client

SPREAD = b"trusted.dfs.spread"
ALIKE = 0.9  # shards with this part of the most free space count as having the same


class Candidate(NamedTuple):
    """A shard that has answered."""

    number: int
    region: str
    free_bytes: int
    volumes: int
    is_worn: bool = False  # it has used up much of its inode numbers


class Placed(NamedTuple):
    """The shard of a volume, and the region to which it is bound, if any."""

    shard: int
    region: str


def best(candidates: Sequence[Candidate], *, spreads: bool) -> Candidate:
    """Return the shard for a new volume. Pure."""
    candidates = [one for one in candidates if not one.is_worn] or candidates
    if spreads:
        return max(candidates, key=lambda one: (one.free_bytes / (one.volumes + 1), -one.volumes))
    most_bytes = max(one.free_bytes for one in candidates)
    alike = (one for one in candidates if one.free_bytes >= ALIKE * most_bytes)
    return min(alike, key=lambda one: one.volumes)


async def choose(
    client: Client, above: Attributes, path: bytes, *, shard: int | None, region: str | None
) -> Placed:
    """Return the place of a new volume below that directory. Raises Failure, and changes nothing.

    `shard` and `region` are what the operator has asked for.
    """
    spread = await spread_of(client, above.inode)
    region = (spread or "") if region is None else region
    if len(client.shards) == 1 and shard is None and not region:
        return Placed(client.shard, "")
    if above.quota or shard_of(above.inode):
        shard = _must_stay(path, shard_of(above.inode), shard)
    if shard is not None:
        await must_be_in(await client.client_in(shard), region)
        return Placed(shard, region)
    silent: list[Failure] = []
    candidates = [await _candidate(one) for one in await client.clients(silent.append)]
    fitting = [one for one in candidates if not region or one.region == region]
    if not fitting:
        text = f"no shard{' that answers' * bool(silent)} is in the region {region!r}"
        raise Failure(Code.UNAVAILABLE if silent else Code.CONFIG, f"{text}: see `dfs shard list`")
    return Placed(best(fitting, spreads=spread is not None).number, region)


def _must_stay(path: bytes, shard: int, asked: int | None) -> int:
    """Return the shard of the quota above a new volume, unless another one was asked for."""
    if asked not in (None, shard):
        text = f"it lies below a quota or volume in shard {shard}"
        raise Failure(Code.CONFIG, f"{quoted(path)} cannot be in shard {asked}: {text}")
    return shard


async def must_be_in(client: Client, region: str) -> None:
    """Raise Failure unless the client's shard is in that region. Any shard is in the region ""."""
    if region and (await _candidate(client)).region != region:
        text = f"shard {client.shard} is not in the region {region!r}: see `dfs shard list`"
        raise Failure(Code.CONFIG, text)


async def _candidate(client: Client) -> Candidate:
    space = await client.stat_fs()  # only the leader answers this, and so the next request
    status = await client.cluster_call(GetClusterStatus(), ClusterStatus)
    shard = status.shard or ShardStatus()
    is_worn = shard.numbers_used >= NUMBERS_WARNED
    return Candidate(client.shard, shard.region, space.available_bytes, shard.volumes, is_worn)


# -- spread directories


async def spread_of(client: Client, directory: int) -> str | None:
    """Return the region of a spread directory, which may be ""; None for any other directory."""
    with ignoring(errno.ENODATA):
        return (await client.get_xattr(directory, SPREAD, ROOT)).decode(errors="replace")
    return None


async def set_spread(session: Operator, path: bytes, region: str | None) -> None:
    """Mark a directory as spread. With None the mark is removed."""
    client, found = session.client, await session.tree.find(path)
    if not stat.S_ISDIR(found.mode):
        raise os_failure(errno.ENOTDIR, quoted(path))
    if region is None:
        with naming(path), ignoring(errno.ENODATA):
            await client.perform(RemoveXattr(found.inode, SPREAD, session.caller))
        return
    if found.quota or shard_of(found.inode):
        text = f"{quoted(path)} lies in a quota or volume, so all below it stays in one shard"
        raise Failure(Code.CONFIG, text)
    await choose(client, found, path, shard=None, region=region)
    with naming(path):
        await client.perform(SetXattr(found.inode, SPREAD, region.encode(), 0, session.caller))
