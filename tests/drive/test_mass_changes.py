"""Changes that look like ransomware's wait for the user, and ordinary work does not."""

from functools import partial
from itertools import count
from random import Random

import pytest
import trio

from dfs.remote.drive import mass_removals
from dfs.remote.drive.engine import HELD_CHANGE, Engine
from tests.drive.devices import decide, in_turn, on_drives, reasons, two_devices, with_drives
from tests.simulation.taps import Taps
from tests.support.sim_trash import until_kept


def letters(number: int = 12) -> dict[str, bytes]:
    return {f"{n}.txt": b"Letter %d. " % n * 10 for n in range(number)}


def noise(seed: object) -> bytes:
    return bytes(Random(str(seed)).sample(range(256), 150))


def overwrite(device, path: str) -> None:
    device.write(path, noise(path))


def rename(device, path: str) -> None:
    overwrite(device, path)
    device.move(path, f"{path}.locked")


def disguise(device, path: str) -> None:
    overwrite(device, path)
    device.move(path, path.encode().hex())


def copy(device, path: str) -> None:
    device.write(f"{path}.locked", noise(path))
    device.remove(path)


def replace_ending(device, path: str) -> None:
    device.write(path.replace(".txt", ".enc"), noise(path))
    device.remove(path)


def truncate(device, path: str) -> None:
    device.write(path, b"")


def spoil(device, paths, ways=(overwrite, rename, copy, disguise)) -> None:
    for number, path in enumerate(paths):
        ways[number % len(ways)](device, path)


def trashed(device) -> set[bytes]:
    return {one.data for one in device.inode(".dfs/trash").entries.values()}


def confirm(engine: Engine) -> None:
    engine.confirm([0, 0], changes=engine.status().held_changes)


async def rename_at_cluster(drives, user, names: dict[str, str]) -> None:
    for old, new in names.items():
        await user.good(
            "PATCH", f"files/{(await drives.attributes(old)).inode}", {"file_name": new}
        )


@pytest.mark.parametrize("kind", ["plain", "encrypted", "no birth times"])
def test_damage_waits_through_restarts_and_is_undone(tmp_path, kind):
    async def work(drives):
        if kind == "encrypted":
            await drives.encrypt()
        flavour = "ext3" if kind == "no birth times" else "ext4"
        _, one = await two_devices(drives, good := letters(), flavour)
        spoil(one, good, (overwrite, rename, copy, rename if flavour == "ext3" else disguise))
        one.write("new", b"work")
        for _ in range(2):
            status = await one.sync("incomplete")
            assert (status.held, status.held_changes) == ([0, 0], [0, 12])
            assert set(reasons(status).values()) == {HELD_CHANGE}
        await decide(one, Engine.undo)
        await one.sync()
        assert one.files() == await drives.files() == good | {"new": b"work"}
        assert trashed(one) == set(map(noise, good))

    with_drives(tmp_path, work)


@on_drives
async def test_a_document_that_has_kept_its_size_joins_a_hold_but_causes_none(drives):
    _, one = await two_devices(drives, letters(14))
    for path, data in (good := {path: data.upper() for path, data in letters(14).items()}).items():
        one.write(path, data)
    await one.sync()
    spoil(one, letters(12))
    one.write("12.txt", good["12.txt"][::-1])
    one.write("13.txt", b"an edit")
    assert (await one.sync("incomplete")).held_changes == [0, 13]
    await decide(one, Engine.undo)
    await one.sync()
    assert one.files() == await drives.files() == good | {"13.txt": b"an edit"}


@on_drives
async def test_fifty_of_many_files_wait_and_their_undoing_survives_kills(drives):
    one, good = await drives.device(), letters(110)
    for path, data in good.items():
        one.write(path, data)
    await one.sync()
    spoil(one, letters(50))
    assert (await one.sync("incomplete")).held_changes == [0, 50]
    calls = count(1)

    def undo_and_die(engine):
        engine.undo()
        one.meanwhile = lambda: trashed(one) and next(calls) in (20, 400) and one.kill()

    await decide(one, undo_and_die)
    assert await one.run(once=True) is None
    await one.sync()
    assert one.files() == await drives.files() == good


@pytest.mark.parametrize("way", [overwrite, rename, copy, replace_ending, truncate])
def test_slow_damage_is_held_from_the_limit_on(tmp_path, way):
    async def work(drives):
        one, _ = await two_devices(drives, good := letters())
        for some in (list(good)[:5], list(good)[5:]):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(partial(one.run, once=False))
                for path in some:
                    way(one, path)
                    await drives.clock.sleep(1)
                nursery.cancel_scope.cancel()
        assert (await one.sync("incomplete")).held_changes == [0, 3]
        await decide(one, Engine.undo)
        assert one.files() == await drives.files()
        assert (len(one.files()), len(one.files().items() & good.items())) == (12, 3)

    with_drives(tmp_path, work)


@on_drives
async def test_originals_stay_whose_encrypted_copies_were_synced_before(drives):
    one, _ = await two_devices(drives, good := letters())
    for path in good:
        one.write(f"{path}.locked", noise(path))
    await one.sync()
    for path in good:
        one.remove(path)
    assert (await one.sync("incomplete")).held_changes == [0, 12]
    await decide(one, Engine.undo)
    assert one.files() == await drives.files() == good
    assert trashed(one) == set(map(noise, good))


@on_drives
async def test_one_confirmation_covers_removals_and_own_devices_but_no_later_damage(drives):
    one, two = await two_devices(drives, good := letters(30))
    spoil(one, good, (copy,) * 7 + (overwrite, rename, disguise))
    spoiled = one.files()
    await decide(one, confirm)
    await in_turn(one, two)
    assert two.files() == spoiled
    spoil(one, spoiled, (rename,))
    assert (await one.sync("incomplete")).held_changes == [0, 30]
    await decide(one, Engine.undo)
    await one.sync()
    assert one.files() == spoiled


@on_drives
async def test_endings_from_the_cluster_wait_until_they_are_rewound_or_undone(drives):
    one, two = await two_devices(drives, good := letters())
    user, locked = one.link.user, {path: f"{path}.locked" for path in good}
    await rename_at_cluster(drives, user, locked)
    assert (await one.sync("incomplete")).held_changes == [12, 0]
    assert one.files() == good
    await rename_at_cluster(drives, user, {new: old for old, new in locked.items()})
    for path, data in good.items():
        await user.good("PUT", f"content/ann/{path}", data)
    await in_turn(one, two)
    await rename_at_cluster(drives, user, locked)
    await two.sync("incomplete")
    await decide(one, Engine.undo)
    await in_turn(one, two)
    assert one.files() == two.files() == await drives.files() == good


@on_drives
async def test_copies_from_the_cluster_wait_until_the_originals_are_restored(drives):
    await until_kept(drives.site.scene.cluster, drives.site.mount)
    one, _ = await two_devices(drives, good := letters())
    user = one.link.user
    for path in good:
        await user.good("PUT", f"content/ann/{path}.locked", noise(path))
    await one.sync()
    kept = {path: (await user.good("DELETE", f"content/ann/{path}"))["kept_id"] for path in good}
    assert (await one.sync("incomplete")).held_changes == [12, 0]
    for path, id in kept.items():
        await user.good("DELETE", f"content/ann/{path}.locked")
        await user.good("POST", f"kept/{id}/restore")
    await one.sync()
    assert one.files() == good


@on_drives
async def test_ordinary_work_is_not_held(drives):
    def checkout(path):
        one.remove(path)
        one.write(path, b"another branch " * 9)

    with Taps() as taps:
        taps.replace(mass_removals.MassRemovals, "are_many_changes", lambda _, n, **__: n > 1)
        one, two = await two_devices(drives, good := letters(2))
        for work in (
            lambda path: one.write(path, b"a batch edit " * 9),
            checkout,
            lambda path: one.write(f"{path}.o", b"\x7fELF" + bytes(2000)),
            lambda path: one.write(f"{path[0]}.jpg", noise(path)),
            lambda path: one.write(f"{path[0]}.jpg.xmp", b"<x:xmpmeta>" * 9),
            lambda path: one.remove(f"{path[0]}.jpg"),
            lambda path: one.write(f"{path[0]}.db", noise(1)),
            lambda path: one.write(f"{path[0]}.db", noise(2)),
            lambda path: one.move(path, f"{path}.imported"),
        ):
            for path in good:
                work(path)
            await in_turn(one, two)
        for number in range(4):
            one.write("one.zip", noise(number))
            await one.sync()
