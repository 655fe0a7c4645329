"""Gives each shard the settings of the audit trail that follow from those of shard 0.

Shard 0 has the whole list of audited directories, also those of other shards. Each shard records
its own files. A directory of shard 0 without a quota can get a volume of any shard at any time, by
a rename of which that shard never learns. So while one is audited, the others record everything.
"""

import errno

from msgspec.structs import replace

from dfs.client import Client
from dfs.client.shards.clients import naming_shard
from dfs.errors import ignoring
from dfs.messages.audit import AuditSettings, AuditStatus, GetAudit
from dfs.rules.namespace.shard_inodes import shard_of


async def is_for_all_volumes(home: Client, settings: AuditSettings) -> bool:
    """Whether other shards have to record everything."""
    for folder in settings.folders:
        with ignoring(errno.ENOENT):
            if not shard_of(folder) and not (await home.attributes(folder)).quota:
                return True
    return not settings.folders


async def wanted_in(home: Client, settings: AuditSettings, shard: int) -> AuditSettings:
    own = tuple(folder for folder in settings.folders if shard_of(folder) == shard)
    if await is_for_all_volumes(home, settings):
        return replace(settings, folders=())
    return replace(settings, is_on=settings.is_on and bool(own), folders=own)


async def change(client: Client, settings: AuditSettings) -> None:
    """Change the settings in all shards, in shard 0 last. It can be repeated."""
    home, *others = await client.clients()
    for other in others:
        await _give(home, settings, other)
    await home.cluster_call(settings, may_last=True)


async def copy(home: Client, other: Client) -> None:
    """Give a shard the settings that it has missed."""
    await _give(home, (await home.cluster_call(GetAudit(), AuditStatus)).settings, other)


async def _give(home: Client, settings: AuditSettings, other: Client) -> None:
    wanted = await wanted_in(home, settings, other.shard)
    with naming_shard(other):
        if (await other.cluster_call(GetAudit(), AuditStatus)).settings != wanted:
            await other.cluster_call(wanted, may_last=True)
