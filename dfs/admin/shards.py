"""Adds and removes shards, and finds their masters, for `dfs shard` and `--shard`."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

from dfs import config
from dfs.admin import shard_settings
from dfs.client import Client, open_client
from dfs.client.client import no_shard
from dfs.client.masters.direct_queries import cluster_view
from dfs.errors import Code, Failure
from dfs.messages.cluster import ClusterStatus, GetClusterStatus, GetMasters, Masters
from dfs.messages.shards import PutShard, Shard, Shards
from dfs.runtime import Env


def others_in(view: ClusterStatus | None) -> Shards:
    """Return the other shards that a master of shard 0 knows."""
    return view.shard.others if view is not None and view.shard is not None else Shards()


def settings_of(settings: config.Client, shard: Shard) -> config.Client:
    """Return the configuration for a client of that shard alone."""
    return replace(settings, shard=shard.number, masters=shard.masters)


async def find(env: Env, settings: config.Client, number: int, timeout_s: float) -> config.Client:
    """Like `settings_of`, by the shard's number. Any one master of shard 0 has to answer."""
    if number == settings.shard:
        return settings
    if settings.shard:
        text = f"the configuration is that of shard {settings.shard}, which knows no other"
        raise Failure(Code.CONFIG, f"{text}: use that of shard 0")
    shard = others_in(await cluster_view(env, settings, timeout_s)).find(number)
    if shard is None:
        raise no_shard(number)
    return settings_of(settings, shard)


async def add(
    client: Client,
    number: int,
    addresses: Sequence[str],
    *,
    before_replacing: Callable[[], Awaitable[None]] | None = None,
) -> Shard:
    """Add the shard whose masters run at some of these addresses, or store their new ones.

    It gets the settings of shard 0 first. So a shard that cannot take them is not added.
    `before_replacing` is called if a shard with another state has that number.
    """
    home = await client.client_in(0)
    settings = settings_of(home.shared.config, Shard(number, tuple(addresses), 0))
    async with open_client(home.shared.env, settings, home.shared.description) as new:
        status = await new.cluster_call(GetClusterStatus(), ClusterStatus)
        if status.cluster != settings.cluster:
            text = f"the masters at {addresses[0]} belong to the cluster {status.cluster!r}"
            raise Failure(Code.CONFIG, f"{text}, and this is {settings.cluster!r}")
        shard = Shard(number, await _masters_of(new), status.born_ns)
        await shard_settings.copy(home, new)
    former = home.shared.sessions.shards.find(number)
    if before_replacing and former is not None and former.born_ns != shard.born_ns:
        await before_replacing()
    await home.cluster_call(PutShard(shard), may_last=True)
    return shard


async def remove(client: Client, number: int) -> None:
    """Have shard 0 forget a shard to which no junction leads. Its servers keep what they have."""
    home = await client.client_in(0)
    if home.shared.sessions.shards.find(number) is None:
        raise no_shard(number)
    await home.cluster_call(PutShard(Shard(number, (), 0)), may_last=True)


async def store_addresses(home: Client, other: Client) -> None:
    """Tell shard 0 where the other's masters are now."""
    known = home.shared.sessions.shards.find(other.shard)
    if known is not None and (masters := await _masters_of(other)) != known.masters:
        await home.cluster_call(
            PutShard(Shard(known.number, masters, known.born_ns)), may_last=True
        )


async def _masters_of(client: Client) -> tuple[str, ...]:
    return (await client.cluster_call(GetMasters(), Masters)).addresses
