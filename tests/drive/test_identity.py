"""Links and modes stay with a file or folder, whatever a device does between two syncs."""

import pytest

from dfs.client.tree import Tree
from dfs.gateway.accounts.team_folders import make_team_folder
from dfs.messages.common import ROOT
from tests.drive.devices import chmod, in_turn, on_drives, two_devices, with_drives
from tests.drive.histories import FILES, act, link, linked_paths, private_paths
from tests.gateway.web.site import ANN
from tests.support.web_files import as_volume, with_quota

# What a user does; where the private file "a" and the private folder "d" are then; what else has to
# be private, since it may be a copy.
HISTORIES = [
    ("mv a c, edit c, mv d e, edit e/f", "c e", ""),
    ("mv a c, edit c, edit a, mv d e, mv e/f e/x/f, edit d/new", "c e", ""),
    ("mv a t, mv b a, mv t b, edit a, edit b", "b d", ""),
    ("mv b c, mv a b, edit a", "b d", ""),
    ("mv a b, edit b", "b d", ""),
    ("mv a t, mv t a/a, edit a/a", "a/a d", ""),
    ("mv a t, mv d a, mv t d", "d a", ""),
    ("save a", "a d", ""),
    ("mv a a.bak, edit a", "a d", "a.bak"),
]


@on_drives
async def test_links_and_modes_follow_any_renames_and_edits(drives):
    tops = [f"{number}/" for number in range(len(HISTORIES))]
    files = {top + path: data for top in tops for path, data in FILES.items()}
    one, two = await two_devices(drives, files)
    same, copies = set(), set()
    for top, (history, paths, others) in zip(tops, HISTORIES, strict=True):
        await chmod(drives, f"{top}a", 0o600)
        await chmod(drives, f"{top}d", 0o700)
        await link(drives, f"{top}a")
        await link(drives, f"{top}d")
        act(one, history, top)
        same |= {top + path for path in paths.split()}
        copies |= {top + path for path in others.split()}
    written = one.folder.tree()
    await in_turn(one, two)
    assert await drives.tree() == two.folder.tree() == written
    assert await private_paths(drives) == same | copies
    assert await linked_paths(drives) == same


@on_drives
async def test_what_takes_a_name_does_not_get_its_link(drives):
    device, _ = await two_devices(drives, FILES)
    for path in ("b", "d"):
        await link(drives, path)
    act(device, "mv a b, rm d, edit d/unshared")
    await device.sync()
    assert await drives.files() == device.files()
    assert await linked_paths(drives) == set()


@pytest.mark.parametrize(
    ("flavour", "history"),
    [
        ("ext3", "mv a x/c, edit x/c, mv d e, edit e/f"),
        ("ext4", "mv a x/c, save x/c, edit e/f, rm d"),
    ],
)
def test_what_may_be_a_private_file_becomes_private(tmp_path, flavour, history):
    async def work(drives):
        _, device = await two_devices(drives, FILES, flavour)
        await chmod(drives, "a", 0o600)
        await chmod(drives, "d", 0o700)
        await device.sync()
        act(device, history)
        await device.sync()
        assert await private_paths(drives) >= {"x/c", "e"}

    with_drives(tmp_path, work)


@on_drives
async def test_what_returns_from_the_desktops_trash_is_private_again(drives):
    device, _ = await two_devices(drives, FILES)
    await chmod(drives, "a", 0o600)
    await chmod(drives, "d", 0o700)
    await device.sync()
    removed = {name: device.inode(name) for name in "ad"}
    act(device, "rm a, rm d")
    await device.sync()
    for name, inode in removed.items():
        device.folder.link(*device.place(name), inode)
    await device.sync()
    assert await private_paths(drives) == {"a", "d"}


@on_drives
async def test_an_edit_reaches_its_file_after_others_have_swapped_the_names(drives):
    one, two = await two_devices(drives, FILES)
    act(one, "mv a t, mv b a, mv t b")
    act(two, "edit a")
    await in_turn(one, two, one)
    assert one.files() == FILES | {"a": b"public", "b": b"private, edited"}


@on_drives
async def test_a_rename_is_seen_while_the_new_name_is_still_written_to(drives):
    device, _ = await two_devices(drives, FILES)
    await chmod(drives, "a", 0o600)
    drives.nursery.start_soon(lambda: device.run(once=False))
    await drives.clock.sleep(3)
    act(device, "mv a d/c, edit a")
    for _ in range(40):
        act(device, "edit d/c")
        await drives.clock.sleep(0.05)
    await drives.clock.sleep(4)
    assert await drives.files() == device.files()
    assert await private_paths(drives) == {"d/c"}


@on_drives
async def test_links_and_modes_follow_a_move_into_a_quota_with_an_edit(drives):
    await with_quota(drives.site, "/ann/q")
    await move_with_an_edit(drives)


@on_drives
async def test_links_and_modes_follow_a_move_into_a_volume_with_an_edit(drives):
    await as_volume(drives.site, "/ann/q")
    await move_with_an_edit(drives)


async def move_with_an_edit(drives):
    one, two = await two_devices(drives, FILES | {"d/x/g": b"g", "d/x/h": b"h"})
    for path in ("a", "d", "d/f"):
        await chmod(drives, path, 0o700)
        await link(drives, path)
    act(one, "mv a q/c, edit q/c, mv d q/e, edit q/e/f, rm q/e/x/h")
    written = one.files()
    await in_turn(one, two)
    assert await drives.files() == two.files() == written
    assert await linked_paths(drives) == await private_paths(drives) == {"q/c", "q/e", "q/e/f"}


@on_drives
async def test_a_folder_that_was_removed_file_by_file_is_restored_whole(drives):
    device, _ = await two_devices(drives, files := {f"d/{n}": b"%d" % n for n in range(4)})
    for path in (*files, "d"):
        device.remove(path)
        await device.sync()
    ann = device.link.user
    (listed,) = (one for one in (await ann.good("GET", "trash")).values() if isinstance(one, list))
    await ann.good("POST", f"kept/{listed[0]['kept_id']}/restore", {})
    await device.sync()
    assert device.files() == files


@on_drives
async def test_another_device_follows_a_file_that_was_renamed_and_saved(drives):
    one, two = await two_devices(drives, {"a.txt": b"1\n2\n3\n", "b": b"b", "film": b"f"})
    two.excluded = [b"film"]
    await two.sync()
    two.write("a.txt", b"one\n2\n3\n")
    two.inode("b").mode = 0o600
    act(one, "save b")
    await one.sync()
    act(one, "mv a.txt c.txt, edit c.txt, mv b x/b, mv film movie, edit movie")
    await in_turn(one, two)
    assert two.files() == {"c.txt": b"one\n2\n3\n, edited", "x/b": b"b, saved"}
    assert two.inode("x/b").mode == 0o600


@on_drives
async def test_a_client_that_runs_offline_follows_renames_and_saves(drives):
    device, other = await two_devices(drives, FILES)
    await link(drives, "a")
    device.link.fate = lambda route: (0.001, "request")
    drives.nursery.start_soon(lambda: device.run(once=False))
    for step in ("save a", "mv a c", "save c", "edit a"):
        act(device, step)
        await drives.clock.sleep(2)
    device.link.fate = other.link.fate
    device.engine.check_all()
    await drives.clock.sleep(3)
    assert await drives.files() == device.files()
    assert await linked_paths(drives) == {"c"}


@on_drives
async def test_a_running_client_follows_a_rename_and_a_save_in_one_moment(drives):
    device, _ = await two_devices(drives, FILES)
    for path in FILES:
        await link(drives, path)
    drives.nursery.start_soon(lambda: device.run(once=False))
    await drives.clock.sleep(3)
    act(device, "mv a x, save x, edit a, save b, mv b new/y, mv d/f z, mv z z~, edit z, rm z~")
    await drives.clock.sleep(5)
    assert await drives.files() == device.files()
    assert await linked_paths(drives) == {"x", "new/y", "z"}


@on_drives
async def test_what_moves_into_a_team_folder_is_the_teams_unless_it_is_private(drives):
    site = drives.site
    async for _ in make_team_folder(site.gateways[0].parts.people.registry, "/ann/team", 2000):
        pass
    one, two = await two_devices(drives, {"a": b"a", "d/f": b"f"})
    await chmod(drives, "a", 0o600)
    act(one, "mv a team/a, mv d team/d")
    await in_turn(one, two)
    assert two.files() == {"team/a": b"a", "team/d/f": b"f"}
    found = [await Tree(site.mount, ROOT).find(b"/ann/team/" + name) for name in (b"a", b"d/f")]
    assert [(file.mode & 0o777, file.gid) for file in found] == [(0o600, ANN.gid), (0o660, 2000)]
