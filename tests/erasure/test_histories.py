"""Erasures of random histories, and kills at every step of one."""

import itertools

import pytest
import trio

from dfs.messages.checking import Severity
from master.erasure.own_files import OwnFiles
from master.erasure.service import ErasureService
from master.raft import RaftNode
from master.state.erasure import commands
from tests.erasure.histories import is_below, run_seed, run_seed_with_mirror
from tests.erasure.rig import Site, marked, play
from tests.simulation.cluster import Knobs
from tests.simulation.taps import Taps
from tests.support.sim_recovery import make_dump
from tests.support.sweeps import moments

SECRET = b"s3cret"


@pytest.mark.long_except("0")
@pytest.mark.seeds(0, 629558220, 353901932, weight=4)
@pytest.mark.timeout(300)
def test_only_the_erased_files_leave_a_random_history(seed, tmp_path, expected_logs):
    expected_logs("")
    run_seed(tmp_path, seed)


@pytest.mark.long(covered_by="test_mirror.py")
@pytest.mark.seeds(0, 253327372, weight=2)
@pytest.mark.timeout(300)
def test_they_leave_a_mirrors_history_too(seed, tmp_path, expected_logs):
    expected_logs("")
    run_seed_with_mirror(tmp_path, seed)


async def _history(s: Site) -> None:
    await s.mkdir(b"/case", b"/case/" + SECRET, b"/side")
    await s.write(b"/side/" + SECRET, SECRET)
    await s.write(b"/side/other", marked(b"other"))
    await s.write(b"/case/" + SECRET + b"/large", marked(SECRET))
    await s.write(b"/case/removed", SECRET)
    await s.snapshot(b"one")
    await s.move(b"/side/" + SECRET, b"/case/arrived")
    await s.write(b"/case/" + SECRET + b"/large", SECRET, 70_000)
    await s.remove(b"/case/removed", to_trash=True)
    await s.snapshot(b"two")
    await make_dump(s.cluster)


@pytest.mark.long(covered_by="test_rules.py")
@pytest.mark.seeds(0)
@pytest.mark.timeout(900)
@pytest.mark.parametrize("is_committed", [False, True])
def test_all_masters_lose_power_at_every_command(is_committed, seed, tmp_path, expected_logs):
    expected_logs("")
    for nth in moments(seed):
        seen = []

        def crash(s: Site, command: object, nth: int = nth, seen: list = seen) -> None:
            if type(command).__module__ == commands.__name__:
                seen.append(command)
                for master in s.cluster.masters if len(seen) == nth else ():
                    s.world.crash_at_step(f"master-{master}", 1)

        async def scene(s: Site, crash=crash) -> None:
            def queue(original, raft, command):
                waiter = original(raft, command)
                if is_committed:
                    s.world.spawn("watcher", lambda _: _after(s, waiter, lambda: crash(s, command)))
                else:
                    crash(s, command)
                return waiter

            await _history(s)
            before = await s.trees()
            with Taps() as taps:
                taps.around(RaftNode, "_queue", queue)
                s.world.spawn("operator", lambda _: _restart_and_check(s))
                await s.begin(b"/case")
                await s.finish()
                await s.clock.sleep(10)
            s.world.crash("operator")
            assert not s.found(SECRET)
            after = await s.trees()
            for name in (b"one", b"two"):
                others = (path for path in before[name] if not is_below(path, b"/case"))
                assert after[name] == {p: before[name][p] for p in others if SECRET not in p}

        (directory := tmp_path / str(nth)).mkdir()
        play(directory, scene, masters=3, knobs=Knobs(raft_pace=2.0, reap_batch=2))
        if len(seen) < nth:
            break
    assert nth > 25


@pytest.mark.long(covered_by="test_rules.py")
@pytest.mark.seeds(0)
@pytest.mark.timeout(1800)
def test_a_lone_master_loses_power_at_every_step_of_its_cleaning(seed, tmp_path, expected_logs):
    expected_logs("")
    for nth in moments(seed):
        has_crashed = []

        async def scene(s: Site, nth: int = nth, has_crashed: list = has_crashed) -> None:
            async def clean(original, files, number):
                if not has_crashed:
                    s.world.disk("master-1").crash_at_operation(nth)
                await original(files, number)
                s.world.disk("master-1").crash_at_operation(0)

            async def write_and_restart() -> None:
                for number in itertools.count():
                    await s.clock.sleep(0.15)
                    if not s.world.is_alive("master-1"):
                        has_crashed.append(True)
                        s.world.restart("master-1")
                    nursery.start_soon(write, b"/file-%d" % number)

            async def write(path: bytes) -> None:
                await s.mkdir(path)
                await s.client.commit()
                written.append(path)

            written = []
            await _history(s)
            with Taps() as taps:
                taps.around(OwnFiles, "_clean", clean)
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(write_and_restart)
                    await s.erase(b"/case")
                    nursery.cancel_scope.cancel()
            s.world.crash("master-1")
            s.world.restart("master-1")
            await s.clock.sleep(3)
            assert not s.found(SECRET)
            assert await s.paths() >= set(written)

        (directory := tmp_path / str(nth)).mkdir()
        play(directory, scene)
        if not has_crashed:
            break
    assert nth > 30


async def _after(s: Site, waiter, event) -> None:
    while not waiter.is_done:
        await s.clock.sleep(0.0005)
    event()


async def _restart_and_check(s: Site) -> None:
    """fsck sees the state of the crash, since the erasure goes on only when it has ended."""
    nodes = [f"master-{master}" for master in s.cluster.masters]
    while any(map(s.world.is_alive, nodes)):
        await s.clock.sleep(0.1)
    with Taps() as taps:
        taps.around(ErasureService, "_advance", _rest)
        for node in nodes:
            s.world.restart(node)
        await s.cluster.until_leader()
        async with s.cluster.client("checker") as client:
            await s.cluster.until_registered(client, 3)
            checked = await s.cluster.fsck(client)
    assert [one for one in checked.findings if one.severity > Severity.NOTE] == []
    s.cluster.leadership().erasure.job.wake()


async def _rest(_original, _service, _id) -> None:
    pass
