"""What the journal of a mount keeps on the node's disk. The cluster is simulated."""

from contextlib import AsyncExitStack, suppress
from types import SimpleNamespace

import pytest
import trio

from dfs.client.replay.rescue import Rescue
from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.rules.namespace.records import Inode, key
from dfs.rules.namespace.tables import INODES
from fuse.resuming import takeover
from fuse.resuming.journal import Journal, JournaledFile, segments
from fuse.resuming.state import Facts, Wanted
from tests.erasure.rig import Site
from tests.replay.crowding import away_until_full, returned
from tests.replay.scenes import LARGE, Stage, append
from tests.simulation.cluster import Knobs
from tests.simulation.taps import Taps
from tests.support import scenarios
from tests.support.sim_packs import Packs, simulate


@pytest.mark.parametrize("has_key", [False, True])
def test_a_write_to_a_file_with_a_key_is_flushed_and_not_journalled(tmp_path, has_key):
    (directory := tmp_path / "journal").mkdir()

    async def scenario(p: Packs) -> None:
        if has_key:
            p.put_key("secret")
            await p.set_class((await p.create("secret", key="secret")).number)
        journal = Journal(p.client, directory, Facts(directory))
        file = await p.client.open_file(await p.write(b"f", b""), ROOT, write=True)
        await file.write(0, data := b"the secret")
        await journal.add(file.inode, 0, data, 0, appends=False)
        assert any(data in path.read_bytes() for path in directory.iterdir()) != has_key
        if has_key:
            assert Inode.size_of(p.tables.get(INODES, key(file.inode))) == len(data)
        await journal.settle_all()
        assert not segments(directory)
        await file.close()
        p.files[b"f"] = data

    simulate(tmp_path, 3, scenario, knobs=Knobs())


@pytest.mark.parametrize("is_replaced", [False, True])
def test_writes_stay_on_the_disk_while_their_replay_waits_for_space(
    tmp_path, expected_logs, is_replaced
):
    expected_logs("")
    (directory := tmp_path / "journal").mkdir()

    async def scenario(cluster) -> None:
        async with AsyncExitStack() as stack:
            await (s := Stage(cluster, stack, {})).begin()
            facts = Facts(directory)
            journal = Journal(s.ann, directory, facts)
            file = JournaledFile(await s.file(b"log"), journal)
            await file.append(LARGE)
            async with away_until_full(s):
                pass
            with suppress(Failure):
                await file.close()
            await journal.settle_all()
            assert list(segments(directory)) == [file.inode]
            if is_replaced:
                s.cut()
            s.empty_disks()
            if is_replaced:
                await s.clock.sleep(10.0)
                assert not await takeover.replay(s.bob, directory, facts)
            else:
                await s.ann.shared.recovery.until_applied()
                await journal.settle_all()
            assert not segments(directory)
            await s.expect({b"log": LARGE})

    scenarios.simulate(tmp_path, scenario, masters=1)


@pytest.mark.parametrize("before_rescue", ["a wait for space", "a further outage"])
def test_writes_stay_on_the_disk_until_they_are_saved_aside(tmp_path, expected_logs, before_rescue):
    expected_logs("")
    (directory := tmp_path / "journal").mkdir()
    may_rescue = trio.Event()

    async def held_up(original, *arguments):
        await may_rescue.wait()
        await original(*arguments)

    async def scenario(cluster) -> None:
        async with AsyncExitStack() as stack:
            await (s := Stage(cluster, stack, {})).begin()
            journal, recovery = Journal(s.ann, directory, Facts(directory)), s.ann.shared.recovery
            file = JournaledFile(await s.file(b"file"), journal)
            await file.write(0, LARGE)
            if before_rescue == "a wait for space":
                async with away_until_full(s):
                    pass
                await append(s.bob, file.inode, b"bob")
                s.empty_disks()
            else:
                for data in (b"b", b"ob"):
                    before = s.ann.session
                    await s.until_ended()
                    await append(s.bob, file.inode, data)
                    await returned(s, before)
            await recovery.until_applied()
            with suppress(Failure):
                await file.close()
            await journal.settle_all()
            assert list(segments(directory)) == [file.inode]
            may_rescue.set()
            await recovery.until_rescued()
            await journal.settle_all()
            assert not segments(directory)
            await s.expect({b"file": b"bob"}, {b"file": LARGE})

    with Taps() as taps:
        taps.around(Rescue, "run", held_up)
        scenarios.simulate(tmp_path, scenario, masters=1)


def test_the_next_process_saves_no_writes_of_an_erased_file(tmp_path, expected_logs, monkeypatch):
    expected_logs("")
    (directory := tmp_path / "journal").mkdir()

    async def scenario(cluster) -> None:
        async with AsyncExitStack() as stack:
            await (s := Stage(cluster, stack, {})).begin()
            monkeypatch.setattr(Wanted, "read", lambda _: SimpleNamespace(inode=s.top))
            facts = Facts(directory)
            file = JournaledFile(await s.file(b"secret"), Journal(s.ann, directory, facts))
            await file.append(b"to be forgotten")
            await s.until_ended()
            await Site(cluster, s.bob).begin(b"/top/secret", now=False)
            await s.clock.sleep(5.0)
            assert await takeover.replay(s.bob, directory, facts) == {file.inode}
            await s.expect({})
            s.world.heal(reset=True)

    scenarios.simulate(tmp_path, scenario, masters=1)
