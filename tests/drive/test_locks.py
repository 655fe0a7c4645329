"""The sync client and the locks of WebDAV."""

from tests.drive.devices import two_devices, with_drives
from tests.gateway.web.site import ANN

TEXT = b"one\n"


def test_a_change_waits_for_a_webdav_lock_and_names_its_holder(tmp_path):
    with_drives(tmp_path, change_locked_files)


async def change_locked_files(drives):
    device, _ = await two_devices(drives, {"a": TEXT, "b": TEXT, "c": TEXT})
    ann, lock = (
        await drives.site.user(ANN),
        "<lockscope><exclusive/></lockscope><locktype><write/></locktype>",
    )
    body = f'<lockinfo xmlns="DAV:">{lock}</lockinfo>'.encode()
    locks = {name: await ann.ask("LOCK", f"/dav/{name}", body) for name in "abc"}
    device.write("a", b"new")
    device.move("b", "moved")
    device.remove("c")
    device.write("free", b"free")
    status = await device.run(once=True)
    assert await drives.files() == {"a": TEXT, "b": TEXT, "c": TEXT, "free": b"free"}
    assert ["ann" in one.reason for one in status.unsynced] == [True] * 3, status
    for name, answer in locks.items():
        await ann.ask("UNLOCK", f"/dav/{name}", lock_token=answer.headers["Lock-Token"])
    await device.sync()
    assert await drives.files() == {"a": b"new", "moved": TEXT, "free": b"free"}
