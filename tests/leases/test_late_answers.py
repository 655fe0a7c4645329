"""Answers to changes that come late, when others have changed the inode again.

Those to one request come together. Who is told, a kernel, may believe them for as long as the row
that is held here is good.
"""

from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from dfs.client import Client
from dfs.messages.common import ROOT, Attributes
from dfs.messages.metadata import Answer
from dfs.messages.operations import (
    Create,
    MakeDirectory,
    SetAttributes,
)
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate, write_file
from tests.support.sim_leases import let_leader_decide


async def make_directory(client: Client) -> Answer:
    return await client.perform(MakeDirectory(client.root_inode, b"new", 0o755, ROOT))


async def create(client: Client) -> Answer:
    file = await client.create_file(Create(client.root_inode, b"new", 0o755, True, ROOT))
    await file.close()
    return file.attributes


async def truncate(client: Client) -> Answer:
    old = await client.lookup(client.root_inode, b"old")
    return await client.perform(SetAttributes(old.inode, ROOT, size_bytes=0))


def answer_late(client: Client, meanwhile: Callable[[], Awaitable[None]]) -> None:
    """Have others do something before this client hears the leader's answers."""
    let_leader_decide(client)
    original = client.shared.sessions.perform

    async def perform(*arguments: object, **options: object) -> Answer:
        answer = await original(*arguments, **options)  # type: ignore[arg-type]
        await meanwhile()
        return answer

    client.shared.sessions.perform = perform  # type: ignore[method-assign]


@pytest.mark.parametrize("change", [make_directory, create, truncate])
def test_a_late_answer_tells_what_is_known_by_now(
    tmp_path: Path, change: Callable[[Client], Awaitable[Answer]]
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            await write_file(one, b"old", b"x" * 100_000, sync=True)
            name = b"old" if change is truncate else b"new"

            async def others_change_it() -> None:
                inode = (await two.lookup(two.root_inode, name)).inode
                if change is truncate:
                    await write_file(two, name, b"y" * 50_000)
                await two.perform(SetAttributes(inode, ROOT, mode=0o700))
                assert (await one.lookup(one.root_inode, name)).mode & 0o777 == 0o700

            let_leader_decide(two)
            answer_late(one, others_change_it)
            answer = await change(one)
            assert isinstance(answer, Attributes)
            assert one.trust_s(answer.inode)
            assert answer == one.known_attributes(answer.inode)

    simulate(tmp_path, scenario)
