"""Data follows its files to a new key, and what files no longer have leaves the disks."""

import random
from dataclasses import replace

import pytest

from dfs.client import classes, snapshots
from dfs.layout import BLOCK_BYTES
from dfs.rules.levels import ENCRYPTED_REPLICAS
from master import upgrade
from master.state.packs.pack_commands import NoteBusy
from tests.support.scenarios import content
from tests.support.sim_packs import CHUNKS, Packs, simulate

DATA = content(1, 5 * BLOCK_BYTES)
AT = 3 * BLOCK_BYTES + 1000
SECRET = DATA[AT : AT + 32]
HOT = 1


async def secret_class(p: Packs) -> int:
    p.put_key("vault")
    return (await p.create("secret", key="vault")).number


async def apply_to(p: Packs, *names: bytes):
    await classes.freeze(p.client)
    return await classes.apply(p.client, [await p.inode(name) for name in names])


async def handle_of(p: Packs, name: bytes) -> int:
    return (await p.client.chunk_map(await p.inode(name), 0, 1)).chunks[0].handle


def test_copies_take_their_data_along_when_all_agree(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        secret = await secret_class(p)
        await p.write(b"first", DATA)
        x, *_ = [await p.clone(b"first", name) for name in (b"x", b"y", b"changed")]
        await p.overwrite(b"changed", 0, b"new")
        await p.remove(b"first")
        await p.set_class(secret, b"x", b"changed")
        assert (await apply_to(p, b"x")).shared == ((x, 0),)
        assert "NOT_ENCRYPTED" in [note.code for note in (await p.health()).notes]
        await p.set_class(secret, b"y")
        assert not (await apply_to(p, b"x", b"y", b"changed")).shared
        assert p.is_on_disks(SECRET)
        await p.compact()
        assert not p.is_on_disks(SECRET)

    simulate(tmp_path, 3, scenario)


def test_a_snapshot_follows_its_file_to_a_key_but_not_a_copy_of_it(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        secret = await secret_class(p)
        await p.write(b"f", DATA)
        await p.write(b"removed", content(2, 70_000))
        await snapshots.create(p.client, b"before")
        copy = await p.clone(b"removed", b"copy")
        await p.remove(b"removed")
        await p.truncate(b"f", 0)
        await p.set_class(secret, b"f", b"copy")
        assert (await apply_to(p, b"f", b"copy")).shared == ((copy, 0),)
        await p.compact()
        assert not p.is_on_disks(SECRET)

    simulate(tmp_path, 3, scenario)


def test_a_key_can_be_retired_after_an_overlay_has_left_its_class(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.set_class(await secret_class(p))
        await p.write(b"f", DATA)
        await p.apply()
        await p.overwrite(b"f", 0, b"new")
        await p.set_class(HOT, b"f")
        await apply_to(p, b"f")
        p.remove_key("vault")
        await p.world.clock.sleep(15)
        assert not (await p.health()).problems

    simulate(tmp_path, 3, scenario)


@pytest.mark.parametrize("level", [ENCRYPTED_REPLICAS - 1, ENCRYPTED_REPLICAS])
def test_a_file_that_is_written_during_apply_is_encrypted_or_named_and_busy_data_keeps_its_key(
    tmp_path, monkeypatch, level
) -> None:
    monkeypatch.setattr(upgrade, "HIGHEST", level)

    async def scenario(p: Packs) -> None:
        inode = await p.write(b"f", DATA)
        await p.set_class(await secret_class(p), b"f")
        await classes.freeze(p.client)
        await p.overwrite(b"f", 0, b"new")
        await p.world.clock.sleep(2)
        assert (await classes.apply(p.client, [inode])).written == (inode,) * (
            level < ENCRYPTED_REPLICAS
        )
        await p.apply()
        await p.cluster.leading().raft.propose(NoteBusy((await handle_of(p, b"f"),)))
        p.cluster.leadership().packs.wake()
        await p.world.clock.sleep(5)
        assert bool(p.on_disks(of_packs=False)) == (level == ENCRYPTED_REPLICAS)
        assert not p.is_on_disks(SECRET)

    simulate(tmp_path, 3, scenario)


@pytest.mark.parametrize("is_asked", [True, False])
def test_truncated_overwritten_and_punched_data_is_erased(tmp_path, is_asked: bool) -> None:
    async def scenario(p: Packs) -> None:
        await p.change(erase_within_s=0 if is_asked else 20)
        for seed, name in enumerate((b"truncated", b"overwritten", b"punched")):
            await p.write(name, content(seed, len(DATA)))
        secrets = [data[AT : AT + 32] for data in p.files.values()]
        await p.apply()
        assert all(map(p.is_on_disks, secrets))
        await p.truncate(b"truncated", AT)
        await p.overwrite(b"overwritten", AT, b"x" * 32)
        await p.punch(b"punched", AT, 32)
        await (p.compact() if is_asked else p.world.clock.sleep(20))
        assert not any(map(p.is_on_disks, secrets))
        await p.truncate(b"truncated", len(DATA))
        assert not (await p.cluster.fsck(p.client, deep=True)).findings

    knobs = CHUNKS if is_asked else replace(CHUNKS, pack_interval_s=2.0)
    simulate(tmp_path, 3, scenario, knobs=knobs)


@pytest.mark.seeds(0)
def test_after_any_history_all_files_leave_their_old_key(tmp_path, expected_logs, seed) -> None:
    expected_logs("dfs.client|copy not made: pack \\w+ does not exist any more")  # it was freed
    chance = random.Random(seed)

    async def scenario(p: Packs) -> None:
        numbers = [0, HOT, await secret_class(p)]
        await p.set_class(numbers[-1])
        await p.write(b"first", DATA)
        for step in range(25):
            name = chance.choice(list(p.files))
            offset = chance.randrange(1, 7) * BLOCK_BYTES - chance.choice((0, 1, 30_000))
            match chance.randrange(10):
                case 0:
                    await p.clone(name, b"copy %d" % step)
                case 1 | 2:
                    await p.truncate(name, offset)
                    await p.world.clock.sleep(3)  # the client shortens the replicas afterwards
                case 3:
                    await p.overwrite(name, offset, content(step + 2, 40_000))
                case 4:
                    await p.punch(name, offset, 2 * BLOCK_BYTES)
                case 5:
                    await p.set_class(chance.choice(numbers), name)
                case 6 if len(p.files) > 1:
                    await p.remove(name)
                case 7:
                    await classes.compact(p.client, numbers)
                    await p.check()
                case _:
                    await apply_to(p, name)
        await p.set_class(chance.choice(numbers[:2]), *p.files)
        assert not (await apply_to(p, *p.files)).shared
        await p.compact()
        assert numbers[-1] not in [pack.storage_class for pack in p.packs()]
        assert not (await p.cluster.fsck(p.client, deep=True)).findings

    simulate(tmp_path, 3, scenario, seed=seed)
