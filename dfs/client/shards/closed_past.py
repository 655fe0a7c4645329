"""Keeps a volume's trash as closed as the directories above its junction have been.

Only shard 0 knows these. So a router asks it, and adds the answer to the request for the trash.
"""

from msgspec.structs import replace

from dfs.client.client import Client
from dfs.client.shards.routing import subject_of
from dfs.messages.shards import GetJunctions, Junctions
from dfs.messages.trash import (
    BringBack,
    GetSight,
    ListEmptied,
    ListLost,
    RestorePage,
    ShowLost,
    Sighted,
)
from dfs.net.rpc.codec import Message
from dfs.rules.levels import CLOSED_PAST


async def with_time_above(home: Client, shard: Client, asked: Message) -> Message:
    if not isinstance(asked, ListLost | ListEmptied | ShowLost | BringBack | RestorePage):
        return asked
    if shard is home or not asked.caller.uid or min(home.level, shard.level) < CLOSED_PAST:
        return asked
    place = asked.place if isinstance(asked, ListLost) else 0
    if isinstance(asked, BringBack) and not asked.name:
        place = asked.to_directory
    inner = await shard.cluster_call(GetSight(place or subject_of(asked), asked.caller), Sighted)
    if not inner.top:
        return asked
    found = await home.cluster_call(GetJunctions(inner.top - 1, limit=1), Junctions)
    if not found.junctions or found.junctions[0].root != inner.top:
        return asked  # it is detached
    outer = await home.cluster_call(GetSight(found.junctions[0].inode, asked.caller), Sighted)
    return replace(asked, above_ns=outer.closed_until_ns)
