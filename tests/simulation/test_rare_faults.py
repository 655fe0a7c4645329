"""Scenarios for rules whose mutants fewer than one in ten seeds would find."""

from contextlib import suppress

import pytest

from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.locks import Lock, LockKind
from dfs.messages.operations import MakeDirectory
from tests.client.scene import Scene, create, damage, pattern, play
from tests.master.raft.rig import Rig
from tests.shards.rig import names
from tests.simulation.mutants.directed_runs import check_found
from tests.simulation.mutants.kinds import DIRECTED
from tests.support.sim_files import make
from tests.volumes.rig import outcome

DATA = pattern(200_000)


def test_a_leader_does_not_serve_before_its_own_entry_is_committed(tmp_path, expected_logs):
    rig = Rig()
    rig.pass_time(2.0)
    rig.step()
    for answer in ("prevote_ok", "response_vote"):
        rig.deliver(2, answer, term=1)
        rig.step()
    assert rig.core.is_leader()
    assert not rig.core.serving()


def test_uncommitted_changes_end_with_their_session(tmp_path, expected_logs):
    expected_logs("session|lost|silent")

    async def scene(s: Scene) -> None:
        async with s.mount() as mount, s.command() as other:
            top = await mount.perform(MakeDirectory(mount.root_inode, b"top", 0o755, ROOT))
            await mount.perform(MakeDirectory(top.inode, b"kept", 0o755, ROOT))
            await mount.commit()
            s.world.partition("mount", s.masters[0])
            for number in range(10):  # the later ones are not even sent
                await mount.perform(MakeDirectory(top.inode, b"%d" % number, 0o755, ROOT))
                mount.shared.sessions.current.commits.send_now()
                await s.clock.sleep(0.1)
            await s.clock.sleep(2 * s.cluster.knobs.session_ttl_s)
            s.world.heal()
            await s.clock.sleep(10)
            assert mount.shared.meter.lost_sessions == 1  # refused changes would end another one
            with suppress(Failure):
                await mount.commit()
            assert await names(other, b"/top") == [b"kept"]

    play(tmp_path, scene, masters=1)


def test_a_lock_holds_though_another_program_gives_up_while_it_is_taken(tmp_path, expected_logs):
    first, second = (Lock(LockKind.RANGE, owner, True, 0, 1, owner) for owner in (1, 2))

    async def scene(s: Scene) -> None:
        async with s.mount() as mount:
            inode, locking = await make(mount, b"file"), mount.locking
            with locking._using(inode):  # a program has begun to ask
                with locking._using(inode):  # a second one comes and goes
                    pass
                await locking.take(inode, first, waits=False)
            assert await outcome(locking.take(inode, second, waits=False)) != "ok"

    play(tmp_path, scene, masters=1)


def test_a_block_that_is_damaged_everywhere_is_an_error(tmp_path, expected_logs):
    expected_logs("")

    async def scene(s: Scene) -> None:
        async with s.mount() as mount:
            file = await create(mount)
            await file.write(0, DATA)
            await file.sync()
            await file.close()
        damage(s, s.servers)
        assert await outcome(s.content(file)) != "ok"

    play(tmp_path, scene, masters=1)


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name, one in DIRECTED.items() if one.test in globals()])
def test_a_mutant_is_found(name, tmp_path, expected_logs):
    check_found(name, globals(), tmp_path, expected_logs)
