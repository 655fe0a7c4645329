"""Files that nobody uses get the next class, on whole simulated clusters."""

from dfs.client import classes
from dfs.layout import CHUNK_BYTES
from dfs.messages.common import ROOT
from dfs.rules.namespace import extents
from dfs.rules.namespace.queries import find_inode
from master.packs import idleness
from master.state import queries
from master.state.packs import inode_classes
from master.state.packs.pack_commands import PassOnIdle
from tests.simulation.cluster import Knobs
from tests.support.scenarios import read_file
from tests.support.sim_packs import Packs, simulate

IDLE_S = 20


def class_of(p: Packs, inode: int) -> int:
    return find_inode(p.tables, inode).storage_class


def classes_of_chunks(p: Packs, inode: int) -> list[int]:
    found = extents.some(p.tables, inode, 0, 100)
    return [queries.readable_chunk(p.tables, one.handle).storage_class for _, one in found]


def test_idle_files_move_on_and_used_ones_stay(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        cold, clock = (await p.create("cold")).number, p.world.clock
        await p.change(then=cold, idle_s=IDLE_S)
        idle = await p.write(b"idle", bytes(range(256)) * 100)
        used = [await p.write(name, b"data") for name in (b"read", b"cached", b"open", b"written")]
        file = await p.client.open_file(used[2], ROOT, write=False)
        await read_file(p.client, b"cached")
        while class_of(p, idle) != cold:
            assert clock.monotonic() < 4 * IDLE_S
            async with p.cluster.client("brief") as brief:
                await read_file(brief, b"read")
            assert p.client.known_contents(used[1]) == b"data"
            writer = await p.client.open_file(used[3], ROOT, write=True)
            await writer.write(0, b"data")
            await writer.close()
            await clock.sleep(IDLE_S / 3)
        assert [class_of(p, inode) for inode in (*used, p.client.root_inode)] == [0] * 5
        assert classes_of_chunks(p, idle) == [cold]
        assert (await p.client.attributes(idle)).storage_class == cold
        await file.close()

    simulate(tmp_path, 3, scenario, knobs=Knobs())


def test_the_time_begins_anew_with_each_class_and_with_a_new_then(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        clock, last = p.world.clock, (await p.create("last")).number
        middle = (await p.create("middle", then=last, idle_s=IDLE_S // 2)).number
        old, given = await p.write(b"old", b"data"), await p.write(b"given", b"data")
        await clock.sleep(IDLE_S * 0.7)
        await classes.set_class(p.client, given, middle, ROOT)
        await p.change(then=middle, idle_s=IDLE_S // 2)
        await clock.sleep(IDLE_S * 0.4)
        assert (class_of(p, old), class_of(p, given)) == (0, middle)
        await p.until(lambda: class_of(p, given) == last and class_of(p, old) == middle)
        await clock.sleep(IDLE_S * 0.3)
        assert class_of(p, old) == middle

    simulate(tmp_path, 3, scenario)


def test_a_jump_of_the_clock_moves_nothing_and_the_log_checks_again(
    tmp_path, expected_logs
) -> None:
    expected_logs("clock|jump")

    async def scenario(p: Packs) -> None:
        await p.change(then=(await p.create("cold")).number, idle_s=3600)
        inode, leader = await p.write(b"f", b"data"), p.cluster.leading()
        await p.client.commit()
        await leader.raft.propose(PassOnIdle(inode, leader.raft.clock.now_ns()))
        for name in (*p.cluster.running, *p.cluster.storing):
            p.world.jump_wall(name, 86_400 * 365)
        p.cluster.leadership().idleness.walks.wake()
        await p.world.clock.sleep(3)
        assert class_of(p, inode) == 0

    simulate(tmp_path, 3, scenario)


def test_a_file_with_many_chunks_moves_in_steps(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(inode_classes.change_chunks, "__defaults__", (2,))
    monkeypatch.setattr(idleness, "CHUNKS_AT_ONCE", 2)

    async def scenario(p: Packs) -> None:
        cold, inode = (await p.create("cold")).number, await p.write(b"f", b"data")
        file = await p.client.open_file(inode, ROOT, write=True)
        for index in range(5):
            await file.write(index * CHUNK_BYTES, b"data")
        await file.close()
        del p.files[b"f"]
        await p.change(then=cold, idle_s=2)
        await p.until(lambda: class_of(p, inode) == cold)
        assert classes_of_chunks(p, inode) == [cold] * 5

    simulate(tmp_path, 3, scenario)
