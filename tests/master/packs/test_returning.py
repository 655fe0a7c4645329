"""Two-way tiers on whole simulated clusters. Days pass by jumps of the wall clocks."""

import dataclasses
import random

import pytest
from msgspec.structs import replace

from dfs.admin import usage
from dfs.client import classes, file_use
from dfs.client.trash import TrashCan
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.classes import AUTO_IDLE_S, NEVER, DefineClass, Returns
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeLink, Rename
from dfs.messages.usage import TierUse
from dfs.rules.namespace import extents
from dfs.rules.namespace.queries import find_inode
from fuse.handlers.own_keys import OwnKeys
from master.packs.tiering.learning import LEEWAY
from master.state import queries
from master.state.commands import KeepLost
from master.state.packs import inode_classes, storage_classes
from master.state.packs import tiering_records as records
from master.state.packs.idleness import DAY_S
from master.tables import SETTINGS
from tests.simulation.cluster import CHUNKS
from tests.support.scenarios import read_file
from tests.support.sim_packs import Packs, simulate, text
from tests.support.sim_trash import ALICE
from tests.volumes.rig import Rig, case, discard, get, mkdir, outcome, put

KNOBS = dataclasses.replace(CHUNKS, clock_doubt_s=0, pack_interval_s=2)
IDLE_DAYS = 30
AT_ONCE = Returns(has_guard=False)


@pytest.fixture
def run(tmp_path, expected_logs):
    expected_logs("clock|jump")
    return lambda scenario, **more: simulate(tmp_path, 3, scenario, knobs=KNOBS, **more)


async def jump(p: Packs, days: float) -> None:
    """A leader takes the new time only when it has heard it from other masters."""
    clock = p.cluster.leading().raft.clock
    wanted_ns = clock.now_ns() + int(days * usage.DAY_NS)
    p.world.clock.jump_all_wall_clocks(days * DAY_S)
    await p.until(lambda: clock.now_ns() >= wanted_ns)


async def later(p: Packs, days: float) -> None:
    """Let time pass, and have the leader look at the files."""
    await p.client.commit()
    await jump(p, days)
    p.cluster.leadership().idleness.walks.wake()
    await p.world.clock.sleep(1)


async def read(p: Packs, *names: bytes) -> None:
    async with p.cluster.client("brief") as brief:
        for name in names:
            assert await read_file(brief, name) == p.files[name]
    await later(p, 0)


async def hot(p: Packs) -> list[bytes]:
    found = [(name, await p.client.lookup(p.client.root_inode, name)) for name in p.files]
    return [name for name, file in found if not file.storage_class]


async def cold_files(p: Packs, returns: Returns | None, **blocks: int) -> int:
    """Write files of so many blocks, and let them get idle. Returns the cold class."""
    cold = (await p.create("cold")).number
    await p.change(then=cold, idle_s=IDLE_DAYS * DAY_S, returns=returns)
    # The writer's report of use may take a minute. After the jump it would count as a new use.
    with file_use.uncounted():
        for seed, (name, count) in enumerate(blocks.items()):
            await p.write(name.encode(), text(seed, count * BLOCK_BYTES), sync=True)
    to_noon = 0.5 - p.client.now_ns() / usage.DAY_NS % 1
    await later(p, IDLE_DAYS + 2 + to_noon)
    assert await hot(p) == []
    return cold


async def tier_use(p: Packs) -> TierUse:
    return (await usage.fresh(p.client, lambda _: None)).count.tiers[0]


def chunks_of(p: Packs, inode: int) -> list:
    found = extents.some(p.tables, inode, 0, 100)
    return [queries.readable_chunk(p.tables, one.handle) for _, one in found]


def test_the_second_use_returns_a_file_unless_a_person_has_moved_it(run) -> None:
    async def scenario(p: Packs) -> None:
        cold = await cold_files(p, None, used=1, pinned=1, unread=1)
        await p.change(returns=Returns())
        await p.set_class(cold, b"pinned")
        for _ in range(2):  # within the hour
            await read(p, b"used", b"pinned")
        assert await hot(p) == []
        for _ in range(2):
            await later(p, 1)
            await read(p, b"used", b"pinned")
            assert await hot(p) == [b"used"]
        use = await tier_use(p)
        assert (use.reads, use.cold_reads) == (3, 2)
        assert use.hot_bytes == use.cold_bytes == use.returned_bytes == BLOCK_BYTES
        await later(p, IDLE_DAYS + 2)
        await read(p, b"used")
        assert await hot(p) == []

    run(scenario)


def test_nightly_backups_return_nothing_and_leave_two_records_for_each_file(run) -> None:
    def file_records(p: Packs) -> int:
        return len(list(p.tables.scan(SETTINGS, b"tier ", records.LEDGERS)))

    async def scenario(p: Packs) -> None:
        await cold_files(p, Returns(), **{f"f{n}": 1 for n in range(10)})
        for _ in range(4):
            await read(p, *p.files)
            await later(p, 1)
            assert (await hot(p), file_records(p)) == ([], 20)
        for _ in range(2):
            await read(p, b"f3")
            await later(p, 0.1)
        assert await hot(p) == [b"f3"]
        inode = await p.inode(b"f0")
        await p.remove(b"f0")
        await p.until(lambda: find_inode(p.tables, inode) is None)
        assert file_records(p) == 17

    run(scenario)


def test_the_budget_outlasts_its_leader_and_a_large_file_saves_up(run) -> None:
    async def scenario(p: Packs) -> None:
        await cold_files(p, replace(AT_ONCE, budget_bytes=2 * BLOCK_BYTES), large=5, small=1)
        await read(p, b"large", b"small")
        p.world.crash(leader := p.cluster.leader())
        p.world.restart(leader)
        await p.cluster.until_leader()
        for day in (1, 2):
            assert await hot(p) == [b"small"]
            await later(p, 0)
            assert (await tier_use(p)).returned_bytes == day * 2 * BLOCK_BYTES
            await later(p, 1)
        assert await hot(p) == [b"large", b"small"]

    run(scenario)


def test_data_returns_through_a_chain_from_a_bucket_only_if_it_may_lose_its_key(run) -> None:
    async def scenario(p: Packs) -> None:
        p.put_key("k")
        await p.put_bucket("far")
        await cold_files(p, AT_ONCE, f=2)
        await p.change(after_s=NEVER)
        offsite = (await p.create("offsite", key="k", bucket="far")).number
        await p.change("cold", then=offsite, idle_s=DAY_S)
        await later(p, 2)
        await p.apply()
        await read(p, b"f")
        inode = await p.inode(b"f")
        assert chunks_of(p, inode)[0].packing.storage_class == offsite
        assert (await hot(p), p.on_disks(of_packs=False)) == ([], 0)
        with pytest.raises(Failure, match="add --return-unencrypted"):
            await p.change(returns=Returns())
        await p.change(returns=replace(AT_ONCE, may_decrypt=True))
        await read(p, b"f")
        await p.until(lambda: chunks_of(p, inode)[0].packing is None)
        assert p.on_disks(of_packs=False) == 3 * 2 * BLOCK_BYTES

    run(scenario)


def test_a_name_in_an_encrypted_directory_keeps_a_file_encrypted(run) -> None:
    async def scenario(p: Packs) -> None:
        client, root = p.client, p.client.root_inode
        p.put_key("k")
        secret = (await p.create("secret", key="k")).number
        await p.cluster.leading().raft.propose(KeepLost(root, 7))
        await p.change(then=secret, idle_s=DAY_S, returns=replace(AT_ONCE, may_decrypt=True))
        vault, plain = await mkdir(client, root, b"vault"), await mkdir(client, root, b"plain")
        files = [await put(client, root, name) for name in (b"stays", b"moved", b"linked")]
        files.append(await put(client, vault, b"restored"))
        await later(p, 2)
        await discard(client, vault, b"restored")
        await classes.set_class(client, vault, secret, ROOT)
        await client.perform(Rename(root, b"stays", plain, b"stays", 0, ROOT))
        await client.perform(Rename(root, b"moved", vault, b"moved", 0, ROOT))
        await client.perform(MakeLink(files[2], vault, b"linked", ROOT))
        can = TrashCan(client, ROOT)
        [lost] = await can.versions(b"/vault/restored")
        await can.bring_back(lost)
        await client.commit()
        assert [find_inode(p.tables, one).home_class for one in files] == [0, None, None, None]

    run(scenario)


def test_a_save_on_a_mount_returns_from_a_key_only_if_the_old_file_would(run) -> None:
    async def scenario(p: Packs) -> None:
        client, root = p.client, p.client.root_inode
        p.put_key("k")
        secret = (await p.create("secret", key="k")).number
        await classes.set_class(client, await put(client, root, b"idle"), secret, ROOT, 0)
        await classes.set_class(client, await put(client, root, b"chosen"), secret, ROOT)
        new = await put(client, root, b"new")
        for source, target, home in ((b"new", b"idle", 0), (b"idle", b"chosen", None)):
            rename = Rename(root, source, root, target, 0, ROOT)
            async with OwnKeys(client).renaming(rename, pid=1):
                await client.perform(rename)
            await client.commit()
            saved = find_inode(p.tables, new)
            assert (saved.storage_class, saved.home_class) == (secret, home)

    run(scenario)


def test_auto_keeps_what_its_history_says_will_be_read(run) -> None:
    """Each day has a new file that nobody reads. By age, these would displace the weekly ones."""

    async def scenario(p: Packs) -> None:
        returns = replace(AT_ONCE, hot_bytes=6 * BLOCK_BYTES)
        await p.change(then=(await p.create("cold")).number, idle_s=AUTO_IDLE_S, returns=returns)
        weekly = [b"a", b"b", b"c"]
        for name in weekly:
            await p.write(name, text(1, BLOCK_BYTES), sync=True)
        stayed = []
        for week in range(7):
            for day in range(7):
                await p.write(b"%d-%d" % (week, day), text(1, BLOCK_BYTES), sync=True)
                await later(p, 1)
                assert len(await hot(p)) <= 6 * (1 + LEEWAY)
            stayed.append(set(weekly) <= set(await hot(p)))
            await read(p, *weekly)
            if week == 5:
                p.world.crash(leader := p.cluster.leader())
                p.world.restart(leader)
                await p.cluster.until_leader()
        assert (stayed[0], stayed[-1]) == (False, True)

    run(scenario)


def test_a_file_with_many_chunks_returns_in_steps(run, monkeypatch) -> None:
    monkeypatch.setattr(inode_classes.change_chunks, "__defaults__", (2,))

    async def scenario(p: Packs) -> None:
        await cold_files(p, AT_ONCE, f=1)
        inode = await p.inode(b"f")
        del p.files[b"f"]
        async with p.cluster.client("writer") as writer:
            file = await writer.open_file(inode, ROOT, write=True)
            for index in range(5):
                await file.write(index * CHUNK_BYTES, b"data")
            await file.close()
        await later(p, 0)
        assert [chunk.storage_class for chunk in chunks_of(p, inode)] == [0] * 5

    run(scenario)


def test_an_uncounted_handle_is_no_use_however_long_it_is_open(run) -> None:
    async def scenario(p: Packs) -> None:
        await cold_files(p, AT_ONCE, peeked=1, used=1)
        async with p.cluster.client("gateway") as client:
            with file_use.uncounted():
                for name in p.files:
                    await client.open_file(await p.inode(name), ROOT, write=False)
            await read_file(client, b"used")
            await client.use.end()
        await later(p, 0)
        assert await hot(p) == [b"used"]

    run(scenario)


def test_an_older_command_keeps_the_options(run) -> None:
    async def scenario(p: Packs) -> None:
        async def after_old_command(**fields) -> Returns | None:
            one = replace(storage_classes.find(p.tables, 0), returns=None, **fields)
            await p.client.cluster_call(DefineClass(one, False, ROOT))
            return storage_classes.find(p.tables, 0).returns

        await p.change(then=1, idle_s=AUTO_IDLE_S, returns=Returns(5, hot_bytes=7))
        assert await after_old_command(after_s=9) == Returns(5, hot_bytes=7)
        assert await after_old_command(idle_s=DAY_S) == Returns(5)
        assert await after_old_command(then=NEVER, idle_s=0) is None

    run(scenario)


@case()
async def test_only_root_gives_a_home_and_a_tenant_returns_its_files_by_use(rig: Rig):
    one = replace(storage_classes.find(rig.tables, 0), then=1, idle_s=16, returns=AT_ONCE)
    await classes.define(rig.client, one, ROOT, creates=False)
    file = await put(rig.client, rig.ours, b"f", caller=ALICE)
    tenant = await rig.honest()
    for client, caller in ((tenant, ROOT), (rig.client, ALICE)):
        assert await outcome(classes.set_class(client, file, 1, caller, home_class=0)) == "EPERM"
    await classes.set_class(rig.client, file, 1, ROOT, home_class=0)
    await get(tenant, b"/f")
    await rig.clock.sleep(8)
    assert (await tenant.attributes(file)).storage_class == 0


@pytest.mark.long_except("1")
@pytest.mark.seeds(1, 582908668)
def test_kills_neither_exceed_the_budget_nor_lose_a_return(run, seed, expected_logs) -> None:
    expected_logs(".")
    rng, budget_bytes = random.Random(seed), 3 * BLOCK_BYTES

    async def scenario(p: Packs) -> None:
        blocks = {f"f{n}": rng.randint(1, 4) for n in range(6)}
        cold = await cold_files(p, replace(AT_ONCE, budget_bytes=budget_bytes), **blocks)
        await p.change(after_s=NEVER)
        await p.apply()
        pinned, _, *used = rng.sample(list(p.files), len(p.files))
        await p.set_class(cold, pinned)
        await read(p, pinned, *used)
        wanted_bytes = sum(len(p.files[name]) for name in used)
        for day in range(2, wanted_bytes // budget_bytes + 3):
            victims = p.cluster.leader(), f"chunkserver-{rng.randint(1, 3)}"
            await jump(p, 1)
            p.cluster.leadership().idleness.returns.wake()
            for victim in victims:
                await p.world.clock.sleep(10 ** rng.uniform(-3.5, -1))
                p.world.crash(victim)
                p.world.restart(victim)
            await p.cluster.until_leader()
            await p.world.clock.sleep(7)
            assert sum(len(p.files[name]) for name in await hot(p)) <= day * budget_bytes
        assert await hot(p) == sorted(used)
        spent = [one.spent_bytes for one in records.ledger_of(p.tables, 0).days]
        assert (max(spent), sum(spent)) == (budget_bytes, wanted_bytes)
        inodes = [await p.inode(name) for name in used]
        await p.until(lambda: not any(chunks_of(p, inode)[0].packing for inode in inodes))
        await p.cluster.until_agreed()

    run(scenario, seed=seed, masters=3)
