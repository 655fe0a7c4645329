"""Files that are named like unfinished ones are never left out silently."""

from dfs.remote.drive.names import REST_NS
from tests.drive.devices import on_drives, reasons, two_devices


@on_drives
async def test_names_of_unfinished_files_are_reported_and_synced_after_a_day(drives):
    one, two = await two_devices(drives, {})
    one.ignored = b"key.pem\n"
    for name in ("bracket.part", "#1 ideas#", "#key.pem#"):
        one.write(name, b"work")
    assert sorted(reasons(await one.sync("incomplete"))) == ["#1 ideas#", "bracket.part"]
    await two.sync()
    assert two.files() == {}
    for name in one.files():
        one.inode(name).mtime_ns -= REST_NS
        one.folder.touched(one.inode(name))
    await one.sync()
    await two.sync()
    two.write("bracket.part", b"edits follow at once")
    await two.sync()
    await one.sync()
    assert one.files() == two.files() | {"#key.pem#": b"work"}
    assert two.files() == {"bracket.part": b"edits follow at once", "#1 ideas#": b"work"}
