"""A device purges from its local trash what the cluster has erased, and nothing else."""

from dfs.client import erasure
from dfs.messages.erasure import Outcome, PlanErasure
from tests.drive.devices import in_turn, on_drives, two_devices


def trashed(device) -> set[bytes]:
    return {one.data for one in device.inode(".dfs/trash").entries.values()}


async def erase(drives, *paths: bytes) -> None:
    client, asked = drives.site.mount, PlanErasure(paths, "case")
    await erasure.begin(client, asked, await erasure.plan(client, asked))
    while (await erasure.report(client, "case")).places[0].outcome != Outcome.ERASED:
        await drives.clock.sleep(0.5)


@on_drives
async def test_erased_files_leave_the_local_trash_with_their_versions(drives):
    files = {"patient": b"first", "removed": b"removed", "other": b"other"}
    one, two = await two_devices(drives, files)
    await drives.clock.sleep(30)  # or the cluster's trash keeps nothing
    one.write("patient", b"second")
    one.remove("removed")
    one.remove("other")
    await in_turn(one, two)
    assert trashed(two) == set(files.values())
    await erase(drives, b"/ann/patient", b"/ann/removed")
    await two.sync()
    assert (two.files(), trashed(two)) == ({}, {b"other"})
    one.write("patient", b"a later file")
    await in_turn(one, two)
    one.remove("patient")
    await in_turn(one, two)
    assert trashed(two) == {b"other", b"a later file"}


@on_drives
async def test_what_was_written_to_an_erased_file_in_the_trash_returns(drives):
    one, two = await two_devices(drives, {"a": b"erased"})
    await drives.clock.sleep(30)
    still_open = two.inode("a")
    one.remove("a")
    await in_turn(one, two)
    await erase(drives, b"/ann/a")
    two.folder.change(still_open, b"new work")
    await two.sync()
    assert list(two.files().values()) == [b"new work"]
