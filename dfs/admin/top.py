"""Finds the busiest clients, volumes and kinds of requests, for `dfs top` and its page.

Servers only count (`dfs.net.rpc.load`). Rates are the difference between two samples of all
servers.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

import trio
from msgspec.structs import replace

from dfs.admin.credentials import volume_paths
from dfs.admin.operator import Operator
from dfs.client import Client
from dfs.errors import Failure
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.load import ClientLoad, GetLoad

ASK_S = 2.0
WHOLE_CLUSTER = "(no volume)"


@dataclass(frozen=True)
class Sample:
    """The counters of each server that has answered, and why others have not."""

    taken_at: float
    loads: dict[str, tuple[ClientLoad, ...]]
    problems: dict[str, str]


@dataclass(kw_only=True)
class Rates:
    """Figures per second. `throttled`: requests that a limit has delayed."""

    requests: float = 0.0
    read_bytes: float = 0.0
    written_bytes: float = 0.0
    throttled: float = 0.0

    def add(self, load: ClientLoad, seconds: float) -> None:
        self.requests += sum(load.requests.values()) / seconds
        self.read_bytes += load.sent_bytes / seconds
        self.written_bytes += load.received_bytes / seconds
        self.throttled += load.throttled / seconds


@dataclass
class VolumeRates(Rates):
    volume: str


@dataclass
class ClientRates(Rates):
    client: str
    host: str
    credential: str
    volume: str


@dataclass(frozen=True)
class Top:
    """Each list has the busiest first. `kinds` are requests per second."""

    seconds: float
    total: Rates
    clients: list[ClientRates]
    volumes: list[VolumeRates]
    kinds: dict[str, float]
    problems: dict[str, str]


async def take_sample(client: Client) -> Sample:
    """Ask all servers at the same time. Raises Failure if no master answers."""
    silent: list[Failure] = []
    statuses = {
        shard: await shard.cluster_call(GetClusterStatus(), ClusterStatus)
        for shard in await client.clients(silent.append)
    }
    sample = Sample(client.shared.env.clock.monotonic(), {}, {})
    if silent:
        sample.problems["some shards"] = "; ".join(failure.message for failure in silent)

    async def ask(shard: Client, server: str, address: str) -> None:
        server += f" of shard {shard.shard}" * (len(client.shards) > 1)
        try:
            received = await shard.shared.pool.call(address, GetLoad(), timeout_s=ASK_S)
            sample.loads[server] = received.message.clients
        except Failure as failure:
            sample.problems[server] = failure.message

    async with trio.open_nursery() as nursery:
        for shard, status in statuses.items():
            nursery.start_soon(ask, shard, f"master {status.leader}", status.leader_address)
            for server in status.servers:
                if server.alive:
                    nursery.start_soon(ask, shard, f"chunkserver {server.id}", server.address)
    return sample


async def name_new_volumes(session: Operator, sample: Sample, paths: dict[int, str]) -> None:
    """Add to `paths` if the sample has a volume that it lacks."""
    volumes = (load.volume for loads in sample.loads.values() for load in loads)
    if new := {inode: f"inode {inode}" for inode in volumes if inode and inode not in paths}:
        paths.update(new | await volume_paths(session))


def between(
    earlier: Sample, later: Sample, paths: Mapping[int, str], *, by_bytes: bool = False
) -> Top:
    """Return the rates between two samples. `paths` names the volumes."""
    seconds = max(later.taken_at - earlier.taken_at, 0.001)
    total = Rates()
    clients: dict[tuple[str, str, str], ClientRates] = {}
    volumes: dict[str, VolumeRates] = {}
    kinds = Counter[str]()
    for load in _increases(earlier, later):
        volume = paths.get(load.volume, f"inode {load.volume}") if load.volume else WHOLE_CLUSTER
        name = (load.client, load.host, load.credential)
        clients.setdefault(name, ClientRates(*name, volume)).add(load, seconds)
        volumes.setdefault(volume, VolumeRates(volume)).add(load, seconds)
        total.add(load, seconds)
        kinds.update(load.requests)

    def weight(rates: Rates) -> float:
        return rates.read_bytes + rates.written_bytes if by_bytes else rates.requests

    return Top(
        seconds=seconds,
        total=total,
        clients=sorted(clients.values(), key=weight, reverse=True),
        volumes=sorted(volumes.values(), key=weight, reverse=True),
        kinds={kind: count / seconds for kind, count in kinds.most_common()},
        problems=earlier.problems | later.problems,
    )


def _increases(earlier: Sample, later: Sample) -> Iterator[ClientLoad]:
    """Yield what each client has added at each server that is in both samples."""
    for server, loads in sorted(later.loads.items()):
        if server not in earlier.loads:
            continue
        known = {_identity(load): load for load in earlier.loads[server]}
        for load in loads:
            before = known.get(_identity(load))
            increase = load if before is None else _minus(load, before)
            if increase.requests or increase.sent_bytes:
                yield increase


def _identity(load: ClientLoad) -> tuple[str, str, str, int]:
    return load.client, load.host, load.credential, load.since


def _minus(load: ClientLoad, before: ClientLoad) -> ClientLoad:
    requests = Counter(load.requests) - Counter(before.requests)
    del requests[GetLoad.__name__]
    return replace(
        load,
        requests=dict(requests),
        received_bytes=load.received_bytes - before.received_bytes,
        sent_bytes=load.sent_bytes - before.sent_bytes,
        throttled=load.throttled - before.throttled,
    )
