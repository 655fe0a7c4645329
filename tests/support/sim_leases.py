"""Controlling and inspecting the leases of a simulated cluster's clients."""

import dataclasses
from typing import Any

from dfs import config
from dfs.client import Client, OpenFile
from dfs.messages.common import ROOT, Attributes, Done
from dfs.messages.operations import (
    AllocateChunks,
    CommitWrite,
    Operation,
    SetAttributes,
    SetContents,
)
from dfs.messages.sessions import GetLeases, LeaseOverview
from tests.simulation.cluster import SimCluster
from tests.support.sim_files import make

OF_WRITES = (CommitWrite, SetContents, AllocateChunks)


def let_leader_decide(client: Client) -> None:
    """Have the leader carry out whatever this client changes, but for a file's data."""
    original = client.shared.local.perform

    async def perform(operation: Operation, **options: Any) -> Attributes | Done | None:
        return await original(operation, **options) if isinstance(operation, OF_WRITES) else None

    client.shared.local.perform = perform  # type: ignore[method-assign]


class FewLeases(SimCluster):
    """Whose leader gives no more than 40."""

    def _master_config(self, n: int) -> config.Master:
        found = super()._master_config(n)
        limits = dataclasses.replace(found.limits, max_leases=40)
        return dataclasses.replace(found, limits=limits)


async def leases(client: Client) -> LeaseOverview:
    told: LeaseOverview = await client.cluster_call(GetLeases(10))
    return told


async def truncate(client: Client, file: OpenFile, size_bytes: int) -> None:
    cut = SetAttributes(file.inode, ROOT, size_bytes=size_bytes, through_handle=True)
    assert (await client.set_attributes(cut)).size_bytes == size_bytes


async def begin(cluster: SimCluster, client: Client) -> None:
    """From now on the client may change things by itself."""
    await cluster.until_registered(client, 3)
    await make(client, b"first")  # while inode numbers are being fetched
    await cluster.world.clock.sleep(1)
