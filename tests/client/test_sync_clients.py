"""Clients that commit each change before they answer, and commands, which commit at the end."""

from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio

from dfs.cli.target import CommandSession, _on_cluster
from dfs.client import Client
from dfs.config import ClientLimits
from dfs.errors import Code, Failure
from dfs.messages.chunks import Clearing
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, MakeDirectory, Rename, SetAttributes, Unlink
from tests.client.scene import Scene, create, play
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate

pytestmark = pytest.mark.three_masters

SIZE = 100_000


def uncommitted(client: Client) -> int:
    return client.shared.sessions.commits.uncommitted


@pytest.mark.parametrize("sync", [True, False])
def test_a_sync_client_commits_each_change_before_it_answers(
    tmp_path: Path, expected_logs: ExpectedLogs, *, sync: bool
) -> None:
    expected_logs("chain broken")  # the last cut is under way when the cluster ends

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=sync) as client:
            await cluster.until_registered(client, 3)
            root, left = client.root_inode, list[int]()
            await client.perform(MakeDirectory(root, b"d", 0o755, ROOT))
            left.append(uncommitted(client))
            file = await client.create_file(Create(root, b"f", 0o644, True, ROOT))
            left.append(uncommitted(client))
            await file.write(0, b"x" * SIZE)
            await file.leave()
            left.append(uncommitted(client) + (not file.state.is_clean))
            await file.clear(4 * SIZE, 10, Clearing.ZEROS, grows=True)
            left.append(uncommitted(client))
            await client.set_attributes(SetAttributes(file.inode, ROOT, mode=0o600))
            left.append(uncommitted(client))
            await client.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=SIZE // 2))
            left.append(uncommitted(client))
            await file.close()
            await client.perform(Rename(root, b"f", root, b"g", 0, ROOT))
            left.append(uncommitted(client))
            await client.perform(Unlink(root, b"g", ROOT))
            left.append(uncommitted(client))
            assert (not any(left)) if sync else any(left), left

    simulate(tmp_path, scenario)


def test_a_command_has_committed_when_it_ends(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    """It answers changes by itself in between. What cannot be committed is an error."""
    expected_logs("commit|flushed|leader|lost|session")

    async def scene(s: Scene) -> None:
        settings = replace(s.cluster.client_config(), limits=ClientLimits(retry_for_s=5.0))
        env = s.world.env("command")

        async def make(session: CommandSession) -> int:
            client = session.client
            await client.perform(MakeDirectory(client.root_inode, b"made", 0o755, ROOT))
            return 0

        async def make_in_vain(session: CommandSession) -> int:
            client = session.client
            for name in (b"one", b"two", b"three"):
                await client.perform(MakeDirectory(client.root_inode, name, 0o755, ROOT))
            assert uncommitted(client)
            for master in s.masters:
                s.world.partition("command", master)
            return 0

        assert await _on_cluster(env, settings, make) == 0
        with pytest.raises(Failure) as failed:
            await _on_cluster(env, settings, make_in_vain)
        assert failed.value.code is Code.UNAVAILABLE
        async with s.mount() as mount:
            assert await mount.lookup(mount.root_inode, b"made")

    play(tmp_path, scene)


@pytest.mark.parametrize("sync", [True, False])
def test_no_call_waits_for_ever_for_masters_that_are_away(
    tmp_path: Path, expected_logs: ExpectedLogs, *, sync: bool
) -> None:
    """The first change may wait here to be committed. Later calls wait for it, but not for ever."""
    expected_logs("commit|flushed|leader|lost|session")

    async def scene(s: Scene) -> None:
        limits = ClientLimits(retry_for_s=5.0, close_timeout_s=5.0, write_behind_s=60.0)
        async with s._client("one", limits, sync=sync) as client:
            root = client.root_inode
            await client.perform(MakeDirectory(root, b"first", 0o755, ROOT))
            file = await create(client)
            await file.write(0, bytes(SIZE))
            await file.sync()
            await file.write(0, b"new")
            for master in s.masters:
                s.world.partition("one", master)
            with suppress(Failure):
                await client.perform(MakeDirectory(root, b"second", 0o755, ROOT))
            await s.clock.sleep(15)  # its leases are over
            third = MakeDirectory(root, b"third", 0o755, ROOT)
            look = partial(client.attributes, root)
            for call in (file.flush, partial(client.perform, third), look, file.sync):
                with s.clock.fail_after(20), pytest.raises(Failure) as failed:
                    await call()
                assert failed.value.code is Code.UNAVAILABLE

    play(tmp_path, scene, masters=1)


def test_no_write_waits_for_ever_for_a_release_that_cannot_end(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """Another client wants the file, and nobody takes what was changed here."""
    expected_logs("commit|flushed|leader|lost|session|server|silent|chunk")

    async def scene(s: Scene) -> None:
        limits = ClientLimits(retry_for_s=5.0, close_timeout_s=5.0, write_behind_s=60.0)
        async with s._client("one", limits, sync=False) as one, s.mount("two") as two:
            file = await create(one)
            await file.write(0, bytes(SIZE))
            await file.sync()
            again = await two.open_file(file.inode, ROOT, write=True)
            await s.clock.sleep(1)
            await one.perform(MakeDirectory(one.root_inode, b"first", 0o755, ROOT))
            await one.commit()
            await file.write(0, b"one")
            for server in s.servers:
                s.world.partition("one", server)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(again.write, 0, b"two")
                await s.clock.sleep(1)
                for master in s.masters:
                    s.world.partition("one", master)
                await one.perform(MakeDirectory(one.root_inode, b"second", 0o755, ROOT))
                with s.clock.fail_after(20), pytest.raises(Failure) as failed:
                    await file.write(3, b"one")
                assert failed.value.code is Code.UNAVAILABLE
            await again.close()

    play(tmp_path, scene)
