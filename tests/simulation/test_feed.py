"""A reader keeps a true copy from the lines of the feed, and the feed stays short.

The profile `feed` does the same under faults (`tests.simulation.workloads.feed`).
"""

import random
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from dfs.client import Client
from dfs.client.feed import Follower
from dfs.config import MasterLimits
from dfs.errors import Code, Failure
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.feed import WAIT_S, GetChanges, TurnFeedOff
from dfs.messages.operations import Create, MakeLink, RemoveDirectory, Rename
from master.history import feed as service
from master.state.activity import feed
from master.tables import SETTINGS
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SYNC, Knobs, SimCluster
from tests.simulation.workloads.common import make_directory
from tests.simulation.workloads.feed import TOPS, Copy, change_something, walk
from tests.support.scenarios import simulate

STEPS_MAX = 1000


def with_client(
    directory: Path,
    work: Callable[[SimCluster, Client], Awaitable[None]],
    masters: int = 1,
    knobs: Knobs | None = None,
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one") as one:
            await work(cluster, one)

    simulate(directory, scenario, knobs=knobs, masters=masters)


async def begun(client: Client, top: bytes = b"/") -> Follower:
    follower = Follower(client, top)
    async for _ in follower.begin():
        pass
    return follower


async def told(follower: Follower) -> list[bytes]:
    """Return the next paths; a minus marks those that are gone."""
    return [(b"" if one.attributes else b"-") + one.path for one in await follower.more()]


async def come_and_go(client: Client, *names: bytes) -> None:
    for name in names:
        await make_directory(client, ROOT_INODE, name)
        await client.perform(RemoveDirectory(ROOT_INODE, name, ROOT))
    await client.commit()


async def must_be_true(copy: Copy, client: Client) -> None:
    await copy.catch_up(client)
    assert copy.found() == await walk(client, copy.top)


async def must_be_refused(copy: Copy, client: Client, why: str) -> None:
    with pytest.raises(Failure, match=why) as caught:
        await copy.catch_up(client)
    assert caught.value.code is Code.STALE_VERSION


def records(cluster: SimCluster, prefix: bytes) -> int:
    return len(list(cluster.leading().tables.scan(SETTINGS, prefix, prefix + b"\xff" * 9)))


def test_readers_that_go_on_from_their_cursors_keep_true_copies(
    tmp_path: Path, expected_logs: ExpectedLogs, monkeypatch: pytest.MonkeyPatch
) -> None:
    expected_logs("")
    monkeypatch.setattr(service, "PAGE", 7)
    chance, copies = random.Random(1), [Copy(top) for top in TOPS]

    async def work(cluster: SimCluster, one: Client) -> None:
        directories = [ROOT_INODE, await make_directory(one, ROOT_INODE, b"kept")]
        for number in range(6):
            for _ in range(40):
                await change_something(one, chance, directories)
            if number == 2:
                cluster.world.crash(cluster.leader())
                await cluster.until_leader()
            for copy in copies:
                await must_be_true(copy, one)

    with_client(tmp_path, work, masters=3)


def test_a_tree_that_moves_during_the_walk_is_not_missed(tmp_path: Path) -> None:
    async def work(cluster: SimCluster, one: Client) -> None:
        places = [await make_directory(one, ROOT_INODE, b"%d" % n) for n in range(8)]
        for n in range(4):
            await make_directory(one, await make_directory(one, places[n], b"t%d" % n), b"inside")

        async def move() -> None:
            for step in range(STEPS_MAX):
                n, at = step % 4, step % 4 + step // 4
                name = b"t%d" % n
                await one.perform(Rename(places[at % 8], name, places[(at + 1) % 8], name, 0, ROOT))
                await make_directory(one, places[0], b"new%d" % step)
                if step:
                    await one.perform(RemoveDirectory(places[0], b"new%d" % (step - 1), ROOT))
            pytest.fail("the readers come to no end")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(move)
            for n in range(2):
                async with cluster.client(f"reader-{n}") as reader:
                    paths = [change.path async for change in Follower(reader).begin()]
                assert sum(path.endswith(b"/inside") for path in paths) == 4
            nursery.cancel_scope.cancel()

    with_client(tmp_path, work, knobs=SYNC)


def test_only_a_directory_from_outside_is_told_with_what_is_below(tmp_path: Path) -> None:
    async def work(cluster: SimCluster, one: Client) -> None:
        top = await make_directory(one, ROOT_INODE, b"top")
        tree = await make_directory(one, ROOT_INODE, b"tree")
        inner = await make_directory(one, tree, b"inner")
        follower = await begun(one, b"top/")
        await one.perform(Rename(ROOT_INODE, b"tree", top, b"a", 0, ROOT))
        assert await told(follower) == [b"/top", b"/top/a", b"/top/a/inner"]
        await one.perform(Rename(top, b"a", top, b"b", 0, ROOT))
        assert await told(follower) == [b"-/top/a", b"/top", b"/top/b"]
        await one.perform(Rename(top, b"b", ROOT_INODE, b"tree", 0, ROOT))
        assert await told(follower) == [b"-/top/b", b"/top"]
        await make_directory(one, inner, b"new")
        assert await told(follower) == []
        await one.perform(Rename(ROOT_INODE, b"tree", ROOT_INODE, b"top", 0, ROOT))
        assert await told(follower) == [b"/top", b"/top/inner", b"/top/inner/new"]

    with_client(tmp_path, work)


@pytest.mark.parametrize("top", [b"/", b"/0"])
def test_a_reader_with_a_cursor_lists_nothing_that_has_not_changed(
    tmp_path: Path, top: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def work(cluster: SimCluster, one: Client) -> None:
        copy, deepest = Copy(top), ROOT_INODE
        for depth in range(4):
            await make_directory(one, deepest, b"other")
            deepest = await make_directory(one, deepest, b"%d" % depth)
        file = await one.create_file(Create(deepest, b"f", 0o644, True, ROOT))
        await one.perform(MakeLink(file.inode, ROOT_INODE, b"second", ROOT))
        for _ in range(2):  # the second time asks for the index of names
            await must_be_true(copy, one)
        await cluster.world.clock.sleep(1.0)
        await file.write(0, b"text")
        await file.close()
        monkeypatch.setattr(Follower, "_list", lambda *_: pytest.fail("it lists a directory"))
        await must_be_true(copy, one)

    with_client(tmp_path, work)


def test_a_reader_that_waits_is_answered_when_a_change_is_committed(tmp_path: Path) -> None:
    async def work(cluster: SimCluster, one: Client) -> None:
        follower, clock = await begun(one), cluster.world.clock

        async def change_soon() -> None:
            await clock.sleep(WAIT_S + 0.3)
            await make_directory(one, ROOT_INODE, b"new")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(change_soon)
            began_s = clock.monotonic()
            assert await follower.more(waits=True) == []
            assert [one.path for one in await follower.more(waits=True)] == [b"/", b"/new"]
            assert WAIT_S + 0.3 <= clock.monotonic() - began_s < WAIT_S + 0.35

    with_client(tmp_path, work, knobs=SYNC)


def test_a_deposed_leader_does_not_answer_a_waiting_reader(tmp_path, expected_logs) -> None:
    expected_logs("")

    async def work(cluster: SimCluster, one: Client) -> None:
        answer = cluster.leadership().feed.handlers()[GetChanges]
        cursor = await one.cluster_call(GetChanges())
        waiting = GetChanges(feed=cursor.feed, number=cursor.number, waits=True)
        cluster.world.isolate(cluster.leader())
        await cluster.world.clock.sleep(10)
        cluster.world.heal()
        with pytest.raises(Failure) as caught:
            await answer(SimpleNamespace(message=waiting))
        assert caught.value.code is Code.NOT_LEADER

    with_client(tmp_path, work, masters=3)


def test_sizes_are_told_for_every_name_of_a_file(tmp_path: Path) -> None:
    async def work(cluster: SimCluster, one: Client) -> None:
        file = await one.create_file(Create(ROOT_INODE, b"a", 0o644, True, ROOT))
        await one.perform(MakeLink(file.inode, ROOT_INODE, b"b", ROOT))
        follower = await begun(one)
        await file.write(0, b"text")
        await file.flush()
        sizes = {c.path: c.attributes and c.attributes.size_bytes for c in await follower.more()}
        assert sizes == {b"/a": 4, b"/b": 4}
        assert await follower.more() == []
        await file.close()

    with_client(tmp_path, work)


def test_directories_that_change_places_are_told_with_their_new_paths(tmp_path: Path) -> None:
    """What has the old name now changed last, so for a moment each seems to be in the other."""

    async def work(cluster: SimCluster, one: Client) -> None:
        outer = await make_directory(one, ROOT_INODE, b"a")
        inner = await make_directory(one, outer, b"b")
        follower = await begun(one)
        await one.perform(Rename(outer, b"b", ROOT_INODE, b"b", 0, ROOT))
        await one.perform(Rename(ROOT_INODE, b"a", inner, b"a", 0, ROOT))
        await one.perform(Rename(ROOT_INODE, b"b", ROOT_INODE, b"c", 0, ROOT))
        await make_directory(one, outer, b"b")
        assert await told(follower) == [b"-/a", b"-/b", b"/", b"/c", b"/c/a", b"/c/a/b"]

    with_client(tmp_path, work)


def test_a_feed_that_is_turned_off_and_on_again_works_and_leaves_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "PRUNE_OFF_EVERY_S", service.PRUNE_EVERY_S)

    async def work(cluster: SimCluster, one: Client) -> None:
        old, new = Copy(), Copy()
        await old.catch_up(one)
        await make_directory(one, ROOT_INODE, b"stays")
        await come_and_go(one, b"a", b"b")
        await one.cluster_call(TurnFeedOff())
        await must_be_refused(old, one, "is over")
        await must_be_true(new, one)
        begun_at = new.cursor
        assert begun_at
        await must_be_refused(old, one, "is over")
        await make_directory(one, ROOT_INODE, b"a")
        await cluster.world.clock.sleep(service.PRUNE_EVERY_S + 1)
        readable = feed.since(cluster.leading().tables, begun_at.number, 100)
        assert records(cluster, feed.IN_ORDER) == len(readable) > 0
        await must_be_true(new, one)
        await one.cluster_call(TurnFeedOff())
        await cluster.world.clock.sleep(service.PRUNE_EVERY_S + 1)
        assert records(cluster, b"feed") == records(cluster, feed.OFF) == 1
        assert feed.latest(cluster.leading().tables).gone == 0

    with_client(tmp_path, work)


@pytest.mark.parametrize("limit", ["age", "count", "room"])
def test_what_is_gone_is_forgotten_and_a_cursor_before_it_is_refused(
    tmp_path: Path, limit: str, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")
    monkeypatch.setattr(service, "PRUNE_OFF_EVERY_S", 1.0)
    monkeypatch.setattr(service, "PRUNED_AT_ONCE", 2)

    async def work(cluster: SimCluster, one: Client) -> None:
        old, new, clock = Copy(), Copy(), cluster.world.clock
        await old.catch_up(one)
        await come_and_go(one, b"a", b"a", b"a", b"b", b"c")
        await clock.sleep(2 * service.PRUNE_EVERY_S)
        gone = feed.latest(cluster.leading().tables).gone
        assert records(cluster, feed.GONE) == gone >= 3
        await new.catch_up(one)
        if limit == "age":
            monkeypatch.setattr(service, "KEPT_NS", 10**9)
        elif limit == "count":
            monkeypatch.setattr(service, "GONE_MAX", 1)
        else:
            monkeypatch.setattr(service, "KEPT_WHEN_FULL_NS", 10**9)
            media = cluster.world.disk(cluster.leader())
            media.capacity_bytes += MasterLimits().names_reserve_bytes // 2 - media.free_bytes()
        await clock.sleep(service.PRUNE_EVERY_S + 1)
        gone = feed.latest(cluster.leading().tables).gone
        assert records(cluster, feed.GONE) == gone == (limit == "count")
        await must_be_refused(old, one, "too old")
        await must_be_true(new, one)

    with_client(tmp_path, work)


@pytest.mark.parametrize(("readers", "delay_max_s"), [(1, 0.1), (100, 0.7)])
def test_waiting_readers_cost_a_bounded_number_of_answers_and_share_them(
    tmp_path, monkeypatch, readers, delay_max_s
):
    files, seconds = 100, 5
    made_s, delays_s, answers, scans = {}, [], [], []
    since = feed.since
    monkeypatch.setattr(feed, "since", lambda *asked: scans.append(asked) or since(*asked))

    async def read(clock, client, page):
        seen = set()
        while len(seen) < files:
            page = await client.cluster_call(GetChanges(page.feed, page.number, waits=True))
            answers.append(page)
            for name in {one.name for one in page.changes if one.name}:
                seen.add(name)
                delays_s.append(clock.monotonic() - made_s[name])

    async def work(cluster, one):
        clock, start = cluster.world.clock, await one.cluster_call(GetChanges())
        async with cluster.client("readers") as client, trio.open_nursery() as nursery:
            for _ in range(readers):
                nursery.start_soon(read, clock, client, start)
            for number in range(files):
                made_s[b"%d" % number] = clock.monotonic()
                await make_directory(one, ROOT_INODE, b"%d" % number)
                await one.commit()
                await clock.sleep(seconds / files)

    with_client(tmp_path, work)
    assert len(delays_s) == files * readers
    assert max(delays_s) < delay_max_s
    assert len(answers) < 1.5 * seconds / service.PAUSE_PER_READER_S
    assert len(scans) <= files
