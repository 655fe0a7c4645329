"""What a device adds is as private as its original, and gets no link by mistake."""

from dfs.client import classes
from dfs.messages.classes import StorageClass
from dfs.messages.common import ROOT
from dfs.remote.sync_protocol.messages import SMALL_BYTES
from tests.drive.devices import chmod, in_turn, on_drives, two_devices
from tests.drive.histories import FILES, act, link, linked_paths, private_paths
from tests.simulation.cluster import KEYS_DIR


@on_drives
async def test_what_is_private_on_the_device_or_a_copy_is_private_at_the_cluster(drives):
    device, _ = await two_devices(drives, FILES)
    for path, mode in (("a", 0o600), ("b", 0o660), ("d", 0o700)):
        await chmod(drives, path, mode)
    act(device, "edit mine, edit folder/x, edit usual, mv d old, edit d/f")
    device.write("copy", FILES["a"])
    device.write("of the group", FILES["b"])
    for path, mode in (("mine", 0o600), ("of the group", 0o600), ("folder", 0o700)):
        device.inode(path).mode = mode
    await device.sync()
    assert await private_paths(drives) == {"a", "copy", "mine", "folder", "d", "old"}
    assert (await drives.attributes("of the group")).mode & 0o777 == 0o660


@on_drives
async def test_a_chmod_at_the_cluster_closes_the_local_copies(drives):
    one, two = await two_devices(drives, FILES)
    await chmod(drives, "a", 0o600)
    await chmod(drives, "d", 0o750)
    act(one, "edit a")
    for device in (two, one):
        await device.sync()
        assert [device.inode(path).mode for path in "abd"] == [0o600, 0o644, 0o700]


@on_drives
async def test_a_new_file_does_not_get_the_link_of_one_that_was_renamed_and_saved(drives):
    files = {"a": b"salaries of May", "saved": b"the agenda", "rewritten": b"first draft"}
    one, two = await two_devices(drives, files)
    await chmod(drives, "a", 0o600)
    for path in files:
        await link(drives, path)
    act(one, "mv a x/b, save x/b, edit a, save saved, edit unrelated")
    act(one, "mv rewritten rewritten.bak, edit rewritten")
    written = one.files()
    await in_turn(one, two)
    assert await drives.files() == two.files() == written
    assert await linked_paths(drives) == {"saved", "rewritten"}
    assert await private_paths(drives) == {"a", "x/b"}


@on_drives
async def test_an_edit_that_wins_over_a_removal_keeps_the_link(drives):
    one, two = await two_devices(drives, FILES)
    for path in "ab":
        await link(drives, path)
    act(one, "save a")
    await one.sync()
    act(one, "rm a, rm b")
    act(two, "edit a")
    await one.sync()
    await drives.clock.sleep(90)  # until only the trash has the inode
    await two.sync()
    act(two, "edit b")
    await two.sync()
    assert await linked_paths(drives) == {"a"}


@on_drives
async def test_copies_and_returning_files_keep_an_encrypted_class(drives):
    scene, mount = drives.site.scene, drives.site.mount
    for server in scene.cluster.chunkservers:
        disk = scene.world.env(f"chunkserver-{server}").disk
        disk.make_directory(KEYS_DIR)
        disk.write_file(f"{KEYS_DIR}/k.key", bytes(range(32)).hex().encode())
    wanted = StorageClass(0, "secret", 86_400, key="k")
    secret = (await classes.define(mount, wanted, ROOT, creates=True)).storage_class.number
    files = {"both.bin": b"1", "large": bytes(SMALL_BYTES), "removed": b"3", "model": b"4"}
    one, two = await two_devices(drives, files)
    for path in files:
        await classes.set_class(mount, (await drives.attributes(path)).inode, secret, ROOT)
    act(one, "save both.bin, rm removed, mv large large.bak, edit large")
    act(two, "edit both.bin, edit removed, edit unrelated")
    two.write("copy", files["model"])
    await in_turn(one, two)
    entries = await drives.entries()
    assert len(entries) == 8
    assert [path for path, _, found in entries if found.storage_class != secret] == [b"unrelated"]


@on_drives
async def test_only_what_was_private_by_its_local_mode_is_opened_with_that(drives):
    device, _ = await two_devices(drives, FILES)
    await chmod(drives, "a", 0o600)
    act(device, "edit copied/part, edit a.tmp")
    for path, mode in (("copied", 0o700), ("copied/part", 0o600), ("a.tmp", 0o600)):
        device.inode(path).mode = mode
    await device.sync()
    assert await private_paths(drives) == {"a", "a.tmp", "copied", "copied/part"}
    act(device, "edit copied/part, mv copied/part copied/whole, mv a.tmp a")
    opened = {"copied": 0o755, "copied/whole": 0o640, "a": 0o644}
    for path, mode in opened.items():
        device.inode(path).mode = mode
    await device.sync()
    modes = {path: (await drives.attributes(path)).mode & 0o777 for path in opened}
    assert modes == opened | {"a": 0o600}


@on_drives
async def test_links_end_where_a_stopped_client_cannot_tell_a_save_from_a_rename(drives):
    files = {"a.odt": b"salaries of May", "b.png": b"a picture", "c.odt": b"the agenda"}
    device, _ = await two_devices(drives, files)
    for path in files:
        await link(drives, path)
    act(device, "rm a.odt, edit renamed.odt, edit a.odt, rm b.png, edit b.png")
    await device.sync()
    assert await linked_paths(drives) == {"b.png", "c.odt"}
    drives.nursery.start_soon(lambda: device.run(once=False))
    await drives.clock.sleep(3)
    act(device, "edit c.tmp, mv c.tmp c.odt, edit other.odt")
    await drives.clock.sleep(5)
    assert await drives.files() == device.files()
    assert await linked_paths(drives) == {"b.png", "c.odt"}
