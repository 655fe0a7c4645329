"""Deleting an accepted share's folder removes nothing at the cluster, even if that is slow."""

import trio

from tests.drive.devices import on_drives, two_devices


@on_drives
async def test_a_slow_deletion_that_reaches_the_state_last_removes_nothing(drives):
    files = {f"{folder}/{number}": b"x" for folder in "abc" for number in range(3)}
    one, _ = await two_devices(drives, files | {"x/y/z/meant": b"meant"})
    one.is_share = True
    one.remove("x")
    began_s = drives.clock.monotonic()
    await one.sync()
    assert (await drives.files(), drives.clock.monotonic() - began_s < 8) == (files, True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: one.run(once=False))
        for path in [*sorted((*files, *"abc"), reverse=True), ".dfs"]:
            await drives.clock.sleep(1)
            one.remove(path)
    assert await drives.files() == files
