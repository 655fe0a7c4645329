"""New sizes reach the clients that follow them, and cost nothing where there are none."""

from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import trio

from dfs.client import Client, OpenFile, open_client
from dfs.client.rows.dependent_caches import NoCaches
from dfs.client.trash import TrashCan
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.messages.sizes import NewSize
from master.leases.sizes import SizeRelay
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import Knobs, SimCluster
from tests.simulation.taps import Taps
from tests.support.scenarios import simulate, write_file
from tests.support.sim_leases import leases
from tests.support.write_failures import opened

pytestmark = pytest.mark.three_masters


class Scene(NoCaches):
    """A writer has a file of four bytes open. This is the cache of a follower."""

    cluster: SimCluster
    writer: Client
    follower: Client
    file: OpenFile

    def __init__(self) -> None:
        self.sizes: list[tuple[int, bool]] = []
        self.wants_more, self.doubts, self.announcements = True, 0, 0

    async def take_size(self, size: NewSize) -> bool:
        self.sizes.append((size.size_bytes, size.truncated))
        return self.wants_more

    def doubt_sizes(self) -> None:
        self.doubts += 1

    def count(self, original: Callable[..., object], *arguments: object) -> object:
        self.announcements += 1
        return original(*arguments)


def play(tmp_path: Path, story: Callable[[Scene], Awaitable[None]]) -> None:
    async def scenario(cluster: SimCluster) -> None:
        scene, env, config = Scene(), cluster.world.env("follower"), cluster.client_config()
        async with (
            cluster.client("writer", sync=False, hard=True) as scene.writer,
            open_client(env, config, "follower", follows_sizes=True) as scene.follower,
        ):
            scene.cluster, scene.follower.shared.leases.caches = cluster, scene
            await cluster.until_registered(scene.writer, 3)
            await write_file(scene.writer, b"f", b"data", sync=True)
            scene.file = await opened(scene.writer, b"f")
            with Taps() as taps:
                taps.around(SizeRelay, "_pass_on", scene.count)
                await story(scene)
            await scene.file.close()

    simulate(tmp_path, scenario, knobs=Knobs(session_ttl_s=30))


def test_each_new_size_has_arrived_when_its_call_returns(tmp_path: Path) -> None:
    async def story(at: Scene) -> None:
        await opened(at.follower, b"f")
        await at.file.append(b"more")
        assert at.sizes == [(8, False)]
        await at.file.write(0, b"in place")
        for end in (100_000, 100_010):
            await at.file.write(end - 10, bytes(10))
        await at.writer.set_attributes(SetAttributes(at.file.inode, ROOT, size_bytes=3))
        assert at.sizes == [(8, False), (100_000, False), (100_010, False), (3, True)]
        await at.cluster.world.clock.sleep(1)  # until the replicas are truncated

    play(tmp_path, story)


def test_late_sizes_cost_a_writer_few_waits_and_come_within_20_ms(tmp_path: Path) -> None:
    async def story(at: Scene) -> None:
        at.follower.shared.sizes.accepts_late, clock = True, at.cluster.world.clock
        await opened(at.follower, b"f")
        sizes_at = []
        for _ in range(200):
            size_bytes = await at.file.append(bytes(1000)) + 1000
            sizes_at.append((clock.monotonic(), size_bytes))
            due = [size for when, size in sizes_at if when <= clock.monotonic() - 0.02]
            assert at.sizes[-1][0] >= max(due, default=0)
            await clock.sleep(0.001)
        await clock.sleep(0.02)
        assert at.sizes[-1] == (size_bytes, False)
        assert at.announcements < 30
        assert not (await leases(at.writer)).followed

    play(tmp_path, story)


@pytest.mark.parametrize("then", ["stat", "fsync", "truncation"])
def test_late_sizes_have_arrived_before_these_return(tmp_path: Path, then: str) -> None:
    async def story(at: Scene) -> None:
        at.follower.shared.sizes.accepts_late = True
        await opened(at.follower, b"f")
        for _ in range(2):
            await at.file.append(b"more")
        assert at.sizes == [(8, False)]
        if then == "stat":
            assert (await at.follower.attributes(at.file.inode)).size_bytes == 12
        elif then == "fsync":
            await at.file.sync()
        else:
            await at.writer.set_attributes(SetAttributes(at.file.inode, ROOT, size_bytes=3))
        assert at.sizes[1:] == [(3, True) if then == "truncation" else (12, False)]

    play(tmp_path, story)


def test_one_strict_follower_keeps_sizes_strict_and_is_named(tmp_path: Path) -> None:
    async def story(at: Scene) -> None:
        at.follower.shared.sizes.accepts_late = True
        env, config = at.cluster.world.env("strict"), at.cluster.client_config()
        async with open_client(env, config, "strict", follows_sizes=True) as strict:
            strict.shared.leases.caches = cache = Scene()
            await opened(at.follower, b"f")
            held = await opened(strict, b"f")
            for size_bytes in range(5, 10):
                await at.file.append(b"x")
                assert cache.sizes[-1] == (size_bytes, False)
            [followed] = (await leases(at.writer)).followed
            assert (followed.path, followed.writer) == (b"/f", "writer")
            assert (followed.followers, followed.clients) == (1, ("strict",))
            await held.close()
            await at.cluster.world.clock.sleep(0.1)
            assert not (await leases(at.writer)).followed

    play(tmp_path, story)


def test_the_leader_announces_the_size_of_contents_that_it_restores(tmp_path: Path) -> None:
    async def story(at: Scene) -> None:
        await at.file.write(0, bytes(100_000))
        await at.file.sync()
        await at.cluster.world.clock.sleep(60)
        await opened(at.follower, b"f")
        await at.writer.set_attributes(SetAttributes(at.file.inode, ROOT, size_bytes=0))
        can = TrashCan(at.writer, ROOT)
        [emptied] = await can.versions(b"/f")
        await can.bring_back(emptied, replaces=True)
        assert at.sizes == [(0, True), (100_000, True)]

    play(tmp_path, story)


def test_sizes_are_fetched_when_a_leader_has_died_before_its_announcement(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs(".")

    async def story(at: Scene) -> None:
        await at.file.write(0, bytes(100_000))
        await at.file.sync()
        await at.cluster.world.clock.sleep(60)
        await opened(at.follower, b"f")
        await at.writer.set_attributes(SetAttributes(at.file.inode, ROOT, size_bytes=0))
        can, doubts = TrashCan(at.writer, ROOT), at.doubts
        [emptied] = await can.versions(b"/f")

        async def die(*arguments):
            at.cluster.world.crash(at.cluster.leader())
            await trio.sleep_forever()

        at.cluster.leadership().leases.announce_sizes = die
        await can.bring_back(emptied, replaces=True)
        assert (await at.follower.attributes(at.file.inode)).size_bytes == 100_000
        assert at.sizes == [(0, True)]
        assert at.doubts > doubts

    play(tmp_path, story)


def test_nothing_is_announced_unless_a_follower_has_the_file_open(tmp_path: Path) -> None:
    async def story(at: Scene) -> None:
        async with at.cluster.client("gateway") as gateway:
            await opened(gateway, b"f")
            await (await opened(at.follower, b"f")).close()
            for _ in range(3):
                await at.file.append(b"more")
        assert at.announcements == 0

    play(tmp_path, story)


def test_announcements_end_when_nobody_wants_more_and_begin_with_an_open(tmp_path: Path) -> None:
    async def story(at: Scene) -> None:
        for opens in (1, 2):
            await opened(at.follower, b"f")
            at.wants_more = False
            for _ in range(3):
                await at.file.append(b"more")
            assert at.announcements == len(at.sizes) == opens

    play(tmp_path, story)


def test_a_new_leader_passes_sizes_on(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs(".")

    async def story(at: Scene) -> None:
        await opened(at.follower, b"f")
        await at.file.append(b"more")
        at.cluster.world.crash(at.cluster.leader())
        await at.file.append(b"more")
        assert at.sizes[-1] == (12, False)

    play(tmp_path, story)


def test_a_silent_follower_is_waited_for_once_and_told_to_doubt(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("is silent|not kept alive|heartbeat")

    async def story(at: Scene) -> None:
        world, doubts = at.cluster.world, at.doubts
        await opened(at.follower, b"f")
        await at.file.append(b"more")
        world.isolate("follower")
        began = world.clock.monotonic()
        for _ in range(5):
            await at.file.append(b"more")
        assert world.clock.monotonic() - began < 7
        world.heal()
        await world.clock.sleep(5)
        assert at.doubts > doubts
        assert (await at.follower.attributes(at.file.inode)).size_bytes == 28
        await at.file.append(b"more")
        assert at.sizes[-1] == (32, False)

    play(tmp_path, story)
