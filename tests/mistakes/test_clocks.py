"""Clocks that were ahead destroy nothing, stop no schedule, and leave no wrong time behind."""

import inspect
from pathlib import Path

import pytest

from dfs.admin.health.findings import State
from dfs.cli.operators.clock import reset_command
from dfs.cli.target import CommandSession
from dfs.client.restore import Restore
from dfs.client.tree import Tree
from dfs.errors import Failure
from dfs.messages.cluster import ResetTime
from dfs.messages.common import ROOT
from dfs.messages.operations import ALL_LISTED, MakeDirectory, RemoveDirectory
from dfs.messages.snapshots import ListSnapshots, Schedule, SetSchedule
from master.state import clock_jumps
from tests.conftest import ExpectedLogs
from tests.mistakes.site import DAY_S, YEAR_S, Site, at_site

NS = 10**9


@pytest.fixture(autouse=True)
def _restarts_are_logged(expected_logs: ExpectedLogs) -> None:
    expected_logs("heartbeat|does not lead")


def clock_ns(site: Site) -> int:
    return site.leading().raft.clock.now_ns()


async def new_directory_is_off_s(site: Site, name: bytes) -> float:
    """A client may date a directory by the leader's clock, so the state's time counts, too."""
    async with site.client(sync=True) as client:
        made = await client.perform(MakeDirectory(client.root_inode, name, 0o755, ROOT))
    times = made.mtime_ns, clock_jumps.time_of(site.leading().tables)
    return max(abs(time_ns - clock_ns(site)) for time_ns in times) / NS


async def numbers(site: Site) -> list[int]:
    return sorted(snapshot.number for snapshot in (await site.call(ListSnapshots())).snapshots)


async def restart_masters(site: Site) -> None:
    for name in list(site.running):
        site.world.restart(name)
    await site.wait(0.1)
    await site.until_leader()


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted while ahead"])
def test_the_time_follows_clocks_that_come_back(tmp_path: Path, *, restarts: bool) -> None:
    async def scenario(site: Site) -> None:
        await site.call(SetSchedule(Schedule(3600, 24)))
        await site.set_clocks(YEAR_S)
        if restarts:
            await restart_masters(site)
        assert await new_directory_is_off_s(site, b"ahead") < 2
        await site.set_clocks(-YEAR_S)
        await restart_masters(site)
        assert await new_directory_is_off_s(site, b"back") < 2
        for schedule in (await site.call(ListSnapshots())).schedules:
            assert 0 < schedule.due_ns - clock_ns(site) <= schedule.every_s * NS
        await site.until_safe()
        await site.until_agreed()
        async with site.client() as client:
            assert not (await site.fsck(client)).findings

    at_site(tmp_path, scenario)


def test_a_client_that_wrote_while_the_clocks_were_ahead_follows_them_back(tmp_path: Path) -> None:
    async def scenario(site: Site) -> None:
        async with site.client() as client:
            for leap_s in (YEAR_S, -YEAR_S):
                await site.set_clocks(leap_s)
                await site.wait(5)
                made = await client.perform(
                    MakeDirectory(client.root_inode, b"%d" % leap_s, 0o755, ROOT)
                )
                for time_ns in (made.mtime_ns, client.now_ns()):
                    assert abs(time_ns - clock_ns(site)) < 2 * NS

    at_site(tmp_path, scenario)


def test_clocks_that_jump_again_and_again_cost_no_snapshot(tmp_path: Path) -> None:
    async def scenario(site: Site) -> None:
        for _ in range(2):
            await site.call(SetSchedule(Schedule(3600, 2, clock_ns(site))))
            await site.wait(7)
        kept = await numbers(site)
        assert len(kept) == 2
        for _ in range(4):
            await site.set_clocks(YEAR_S)
            await site.wait(12)
            await site.set_clocks(-YEAR_S)
            await site.wait(5)
        assert await numbers(site) == kept

    at_site(tmp_path, scenario, masters=1, chunkservers=2)


def test_clocks_that_jump_ahead_do_not_empty_the_trash(tmp_path: Path) -> None:
    async def scenario(site: Site) -> None:
        async with site.client() as client:
            await client.perform(MakeDirectory(client.root_inode, b"d", 0o755, ROOT))
            await client.perform(RemoveDirectory(client.root_inode, b"d", ROOT, listed=ALL_LISTED))
        await site.set_clocks(YEAR_S)
        await site.wait(20)
        async with site.client() as client:
            assert (await Restore(client, ROOT).path(b"/d")).names == 1

    at_site(tmp_path, scenario, masters=1, chunkservers=2)


@pytest.mark.parametrize("off_s", [YEAR_S, -YEAR_S], ids=["ahead", "behind"])
def test_a_schedule_keeps_its_pace_while_the_clocks_are_off(tmp_path: Path, off_s: float) -> None:
    async def scenario(site: Site) -> None:
        await site.call(SetSchedule(Schedule(60, 100, clock_ns(site) + 20 * NS)))
        await site.set_clocks(off_s)
        await site.wait(10)
        assert not await numbers(site)
        await site.wait(150)
        assert len(await numbers(site)) == 3
        assert "SNAPSHOT_LATE" not in [f.code for f in (await site.status()).findings]

    at_site(tmp_path, scenario, masters=1, chunkservers=2)


def test_only_an_operator_sets_the_time_back_before_any_leap(tmp_path: Path) -> None:
    async def scenario(site: Site) -> None:
        await site.set_clocks(-YEAR_S)
        assert await new_directory_is_off_s(site, b"stands") > YEAR_S - 10
        assert (await site.status()).state is State.DEGRADED
        await site.call(ResetTime())
        assert await new_directory_is_off_s(site, b"goes") < 2
        hourly, daily = (await site.call(ListSnapshots())).schedules
        assert hourly.due_ns - clock_ns(site) <= 3600 * NS
        assert daily.due_ns - clock_ns(site) <= DAY_S * NS
        await site.until_agreed()

    at_site(tmp_path, scenario)


@pytest.mark.parametrize("force", [False, True])
def test_clock_reset_needs_the_operators_clock_to_agree_or_force(tmp_path, capfd, force):
    async def scenario(site: Site) -> None:
        async def reset(*, force: bool) -> str:
            async with site.client("operator") as client:
                env, config = client.shared.env, client.shared.config
                session = CommandSession(env, client, Tree(client, ROOT), ROOT, 0, config)
                await inspect.unwrap(reset_command.callback)(session, force=force)
            return capfd.readouterr().out

        await site.set_clocks(-YEAR_S)
        with pytest.raises(Failure, match="correct them first, or say --force"):
            await reset(force=False)
        if not force:
            site.world.jump_wall("operator", -YEAR_S)
        assert "set back by 36" in await reset(force=force)
        assert await new_directory_is_off_s(site, b"after") < 2
        assert "is not ahead" in await reset(force=False)

    at_site(tmp_path, scenario, masters=1)


def test_what_is_kept_does_not_age_by_a_leap_until_it_has_lasted(tmp_path: Path) -> None:
    async def scenario(site: Site) -> None:
        def aged_s() -> float:
            return (site.leading()._shared.retention_ns() - began_ns) / NS

        began_ns = clock_ns(site)
        await site.set_clocks(YEAR_S)
        assert aged_s() < 1  # before any entry has the new time
        await site.wait(15)
        await restart_masters(site)
        assert await new_directory_is_off_s(site, b"between") < 2
        await site.set_clocks(YEAR_S)
        await site.wait(5)
        assert aged_s() < 30
        tables, now_ns = site.leading().tables, clock_ns(site)
        first, both = (clock_jumps.steady_ns(tables, now_ns, doubt_s) for doubt_s in (10.0, 1.0))
        assert (round((first - began_ns) / NS / YEAR_S), both) == (1, now_ns)

    at_site(tmp_path, scenario, masters=1)


def test_an_idle_cluster_makes_no_leap(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clock_jumps, "JUMP_NS", 60 * NS)

    async def scenario(site: Site) -> None:
        await site.wait(1.5 * clock_jumps.JUMP_NS / NS)
        assert clock_jumps.doubted(site.leading().tables, clock_ns(site), DAY_S) == (0, 0)

    at_site(tmp_path, scenario, masters=1, chunkservers=0)
