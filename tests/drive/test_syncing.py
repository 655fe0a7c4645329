"""What users of the sync client see, on a simulated cluster with real gateways."""

import sqlite3
from functools import partial
from random import Random

import pytest

from dfs.gateway.accounts.tokens import digest_of
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.operations import RemoveDirectory, Rename, SetAttributes, Unlink
from dfs.remote.drive import mass_removals, scanner, state, trash
from dfs.remote.drive.local_steps import LocalSteps
from dfs.rules.namespace.records import key
from dfs.rules.namespace.tables import DENTRIES
from master.state.activity import feed
from master.state.commands import MendRecords, RecordChange
from tests.drive.devices import (
    chmod,
    decide,
    in_turn,
    on_drives,
    plain,
    reasons,
    two_devices,
    with_drives,
)
from tests.drive.fake_folder import FakeFolder
from tests.drive.kills import kill_at_batch
from tests.gateway.web.site import ANN, BOB
from tests.simulation.taps import Taps
from tests.support import sim_recovery
from tests.support.short_waits import advance_wall_time

LARGE = Random(1).randbytes(6 << 20)
TEXT = b"one\ntwo\nthree\nfour\nfive\n"


@on_drives
async def test_bytes_times_and_the_executable_bit_travel(drives):
    one, two = await two_devices(drives, {"a/b/run": b"#!", "empty": b"", "large": LARGE})
    one.inode("a/b/run").mode, one.inode("large").mtime_ns = 0o755, 10**18
    one.folder.touched(one.inode("a/b/run"))
    await in_turn(one, two)
    assert (two.inode("a/b/run").mode, two.inode("large").mtime_ns) == (0o755, 10**18)
    assert (await drives.attributes("a/b/run")).mode & 0o777 == 0o755


@on_drives
async def test_a_chmod_that_leaves_the_ctime_is_seen(drives):
    device, _ = await two_devices(drives, {"small": TEXT})
    device.write("large", LARGE[: 1 << 20])
    await device.sync()
    device.inode("large").mode = 0o755
    await device.sync()
    assert (await drives.attributes("large")).mode & 0o777 == 0o755


@on_drives
async def test_a_chmod_and_an_edit_on_the_other_side_both_apply(drives):
    def set_mode(device, name, mode):
        device.inode(name).mode = mode
        device.folder.touched(device.inode(name))

    kinds = {"small": TEXT, "large": LARGE[: 1 << 20], "merged.txt": TEXT}
    files = {f"{n}-{kind}": data for n in (0, 1) for kind, data in kinds.items()}
    devices = await two_devices(drives, files)
    for mode in (0o755, 0o644):
        for n, (one, other) in enumerate((devices, devices[::-1])):
            one.write(f"{n}-merged.txt", b"first\n" + one.files()[f"{n}-merged.txt"])
            for name in (f"{n}-{kind}" for kind in kinds):
                other.write(name, other.files()[name] + b"last\n")
            for device in devices:
                device.write(f"{n}-equal", b"%d" % mode)
            for kind in (*kinds, "equal"):
                set_mode(one, f"{n}-{kind}", mode)
        await in_turn(*devices, devices[0])
        assert devices[0].files() == devices[1].files()
        for name in devices[0].files():
            found = [await drives.attributes(name), *(one.inode(name) for one in devices)]
            assert [one.mode & 0o777 for one in found] == [mode] * 3, name


@on_drives
async def test_a_write_on_a_mount_arrives_soon_and_an_idle_client_only_waits(drives):
    one = await drives.device()
    drives.nursery.start_soon(lambda: one.run(once=False))
    await drives.clock.sleep(2)
    await drives.site.put(ANN, "/ann/f", b"new")
    await drives.clock.sleep(1.5)
    assert one.files() == {"f": b"new"}
    await drives.clock.sleep(5)
    one.link.routes.clear()
    await drives.clock.sleep(55)
    assert one.link.routes == []


@on_drives
async def test_renames_move_no_bytes_and_keep_the_ids(drives):
    one, two = await two_devices(drives, {"a/large": LARGE, "a/f": b"f", "g": LARGE[1:]})
    ids = [(await drives.attributes(path)).inode for path in ("a", "g")]
    inodes, before = [two.inode("a"), two.inode("g")], one.link.sent_bytes + two.link.received_bytes
    one.move("a", "new/b")
    one.move("g", "new/b/h")
    await in_turn(one, two)
    assert [(await drives.attributes(path)).inode for path in ("new/b", "new/b/h")] == ids
    assert [two.inode("new/b"), two.inode("new/b/h")] == inodes
    assert one.link.sent_bytes + two.link.received_bytes - before < 5000


@on_drives
async def test_a_new_folder_with_a_reused_inode_is_no_rename(drives):
    one, _ = await two_devices(drives, {"shared/f": b"public"})
    number, old = one.inode("shared").number, await drives.attributes("shared")
    one.remove("shared")
    await drives.clock.sleep(0.1)
    one.write("private/f", b"secret")
    assert one.inode("private").number == number
    await one.sync()
    assert (await drives.attributes("private")).inode != old.inode


@on_drives
async def test_a_second_write_within_one_tick_of_the_clock_is_seen(drives):
    one = await drives.device("ntfs")
    await drives.clock.sleep(1.001 - one.env.clock.wall_ns() % 10**9 / 1e9)
    one.write("f", b"1")
    before = one.inode("f").stat()
    await one.sync()
    one.write("f", b"2")
    assert one.inode("f").stat() == before
    await one.sync()
    assert await drives.files() == {"f": b"2"}


@on_drives
async def test_an_insertion_sends_only_its_surroundings(drives):
    one, two = await two_devices(drives, {"f": LARGE})
    before = [(d.link.sent_bytes + d.link.received_bytes) for d in (one, two)]
    one.write("f", edited := LARGE[:3_000_000] + b"inserted" + LARGE[3_000_000:])
    await in_turn(one, two)
    assert two.files() == {"f": edited}
    for device, old in zip((one, two), before, strict=True):
        assert device.link.sent_bytes + device.link.received_bytes - old < 150_000


@on_drives
async def test_edits_apart_are_merged_and_others_are_both_kept(drives):
    one, two = await two_devices(drives, {"a.txt": TEXT, "b.txt": TEXT, "c.doc": TEXT})
    await chmod(drives, "b.txt", 0o600)
    for name, ours in (("a.txt", b"five"), ("b.txt", b"two"), ("c.doc", b"five")):
        one.write(name, TEXT.replace(b"one", b"1"))
        two.write(name, TEXT.replace(ours, b"X"))
    await in_turn(one, two, one)
    assert plain(one.files()) == plain(two.files()) == {
        "a.txt": b"1\ntwo\nthree\nfour\nX\n",
        "b.txt": TEXT.replace(b"one", b"1"),
        "b (conflict, pc2).txt": TEXT.replace(b"two", b"X"),
        "c.doc": TEXT.replace(b"one", b"1"),
        "c (conflict, pc2).doc": TEXT.replace(b"five", b"X"),
    }  # fmt: skip
    copy = next(path for path in one.files() if path.startswith("b ("))
    assert (await drives.attributes(copy)).mode & 0o777 == 0o600


@on_drives
async def test_an_edit_outlives_the_removal_of_its_folder_and_stays_private(drives):
    one, two = await two_devices(drives, {"a/b/edited": b"old", "a/other": b"other"})
    await chmod(drives, "a", 0o700)
    await chmod(drives, "a/b/edited", 0o600)
    await two.sync()
    one.remove("a")
    two.write("a/b/edited", b"new")
    await in_turn(one, two, one)
    assert one.files() == two.files() == {"a/b/edited": b"new"}
    assert [(await drives.attributes(p)).mode & 0o777 for p in ("a", "a/b/edited")] == [
        0o700,
        0o600,
    ]


@on_drives
async def test_a_write_through_an_old_descriptor_returns_from_the_trash(drives):
    one, two = await two_devices(drives, {"f": b"old"})
    held = two.inode("f")
    one.write("f", b"new")
    await in_turn(one, two)
    two.folder.change(held, b"old and more")
    await advance_wall_time(drives.clock, trash.AGAIN_NS / 1e9 + 1)
    await two.sync()
    assert plain(await drives.files()) == {"f": b"new", "f (conflict, pc2)": b"old and more"}


@on_drives
async def test_a_return_from_the_trash_outlives_a_kill_and_then_a_power_cut(drives):
    one, two = await two_devices(drives, {"f": b"old"})
    inode = two.inode("f")
    one.write("f", b"new")
    await in_turn(one, two)
    two.folder.change(inode, b"late")
    two.folder.flush()
    await advance_wall_time(drives.clock, 2 * trash.AGAIN_NS / 1e9)
    two.meanwhile = lambda: len(two.files()) == 2 and two.kill()
    assert await two.run(once=True) is None
    two.meanwhile = lambda: None
    inode.is_locked = True  # so no upload syncs the folder
    await two.run(once=True)
    two.kill(power=True)
    await in_turn(two, one)
    assert sorted(one.files().values()) == [b"late", b"new"]


@on_drives
async def test_a_folder_that_is_replaced_just_after_a_download_is_no_conflict(drives):
    one, two = await two_devices(drives, {"x/f": b"old"})
    drives.nursery.start_soon(partial(two.run, once=False))
    one.write("x/f", b"new")
    with Taps() as taps:
        taps.replace(scanner, "QUIET_S", 3.0)  # before the download is scanned
        await one.sync()
        await drives.clock.sleep(0.2)
        assert two.files() == {"x/f": b"new"}
        one.remove("x")
        one.write("x", b"file")
        await one.sync()
        await drives.clock.sleep(10)
    assert two.folder.tree() == await drives.tree() == {b"x": b"file"}


@on_drives
async def test_a_write_long_after_the_last_check_returns_too(drives):
    one, two = await two_devices(drives, {"f": b"old"})
    held = two.inode("f")
    one.remove("f")
    await in_turn(one, two)
    await advance_wall_time(drives.clock, trash.AGAIN_NS / 1e9 + 1)
    await two.sync()
    two.folder.change(held, b"old and more")
    await two.sync()
    assert await drives.files() == {"f": b"old and more"}


@on_drives
async def test_what_is_unknown_causes_nothing_and_is_named(drives):
    one, two = await two_devices(drives, {"locked/f": b"f", "moved/g": b"g", "hidden/h": b"h"})
    one.inode("locked").mode = 0
    one.folder.link(*one.place("moved"), one.folder.new("link"))
    await chmod(drives, "hidden", 0)
    status = await one.sync("incomplete")
    assert {path: why for path, why in reasons(status).items() if "/" not in path} == {
        "locked": "it cannot be read: Permission denied",
        "moved": "it is a symbolic link",
        "hidden": "you may not read it",
    }
    assert all(one.is_problem for one in status.unsynced)
    assert await drives.files() == two.files()
    await drives.site.put(ANN, "/ann/hidden/new", b"new")
    await one.sync("incomplete")
    await chmod(drives, "hidden", 0o755)
    await one.sync("incomplete")
    assert one.files()["hidden/new"] == b"new"


@on_drives
async def test_names_that_do_not_fit_are_skipped(drives):
    _, two = await two_devices(drives, {"a": b"small"}, "ntfs")
    await drives.site.folder(ANN, "/ann/.DFS")
    for name in ("A", "b:c", ".DFS/x"):
        await drives.site.put(ANN, f"/ann/{name}", b"other")
    await drives.site.mount.commit()
    assert reasons(await two.sync("incomplete")).keys() == {"A", "b:c"}
    assert two.files() == {"a": b"small"}
    assert len(await drives.files()) == 4


@pytest.mark.parametrize(
    ("moves", "path"),
    [
        ({"A": "a/x"}, "a/x/f"),
        ({"A/f": "a/f", "A": None}, "a/f"),
        ({"A/f": "a", "A": None}, "a"),
        ({"B": "b/x"}, "A/f"),
        ({"B": "c", "C": "b"}, "A/f"),
    ],
)
def test_a_name_makes_way_for_the_other_spelling_that_it_moves_into(tmp_path, moves, path):
    async def work(drives):
        one, two = await two_devices(drives, {"A/f": b"f", "B": b"b", "C": b"c"}, "apfs")
        inode = two.inode("A/f")
        for old, new in moves.items():
            one.move(old, new)
        await in_turn(one, two)
        assert two.folder.tree() == one.folder.tree() == await drives.tree()
        assert two.inode(path) is inode

    with_drives(tmp_path, work)


@on_drives
async def test_a_file_that_both_have_moved_is_reported_if_its_name_collides(drives):
    one, two = await two_devices(drives, {"a": b"a", "f": b"f"}, "apfs")
    one.move("f", "A")
    two.move("f", "g")
    await in_turn(one)
    with drives.clock.fail_after(60):
        status = await two.sync("incomplete")
    assert [file.reason for file in status.unsynced] == [
        "this file system takes its name for another one"
    ]
    assert two.files() == {"a": b"a", "g": b"f"}


@pytest.mark.parametrize(
    ("theirs", "ours", "phase", "wanted"),
    [
        ({"f": "a/f"}, {"f": "A"}, "synced", {"a/f": b"f", "g": b"g", "X/h": b"h"}),
        (
            {"X": None, "f": "x/f"},
            {"f": "X/f"},
            "incomplete",
            {"x/f": b"f", "g": b"g", "X/f": b"f"},
        ),
        ({"f": "b", "g": "a"}, {"f": "A", "g": "B"}, "synced", {"b": b"f", "a": b"g", "X/h": b"h"}),
    ],
)
def test_a_file_that_both_have_moved_does_not_wait_for_itself(
    tmp_path, theirs, ours, phase, wanted
):
    async def work(drives):
        one, two = await two_devices(drives, {"f": b"f", "g": b"g", "X/h": b"h"}, "apfs")
        for device, moves in ((one, theirs), (two, ours)):
            for old, new in moves.items():
                device.move(old, new)
        await one.sync()
        await two.sync(phase)
        assert await drives.files() == wanted
        assert two.files().items() <= wanted.items()

    with_drives(tmp_path, work)


@on_drives
async def test_a_save_between_the_two_renames_of_a_download_is_not_merged(drives):
    one, two = await two_devices(drives, {"f.txt": b"old\n-\n-\n"}, "ntfs")
    one.write("f.txt", b"old\n-\n-\nmore\n")

    def save_if_free() -> None:
        if "f.txt" not in two.files():
            two.write("f.txt", b"new\n-\n-\n")
            two.meanwhile = lambda: None

    two.meanwhile = save_if_free
    await in_turn(one, two, one)
    assert sorted(one.files().values()) == [b"new\n-\n-\n", b"old\n-\n-\nmore\n"]


@on_drives
async def test_a_save_after_a_kill_between_those_renames_is_not_merged(drives):
    one, two = await two_devices(drives, {"f.txt": b"old\n-\n-\n"}, "ntfs")
    one.write("f.txt", b"old\n-\n-\nmore\n")
    await one.sync()
    two.meanwhile = lambda: "f.txt" in two.files() or two.kill()
    assert await two.run(once=True) is None
    two.meanwhile = lambda: None
    two.write("f.txt", b"new\n-\n-\n")
    await in_turn(two, one)
    assert sorted(one.files().values()) == [b"new\n-\n-\n", b"old\n-\n-\nmore\n"]


@on_drives
async def test_ignored_files_stay_on_their_side_with_their_folder(drives):
    one, two = await two_devices(drives, {"a/f": b"f", "old.log": b"log"})
    two.ignored = b"*.log\nbuild/\n"
    for path in ("a/x.log", "build/y", "a/.f.swp", ".dfsignore"):
        two.write(path, b"local")
    two.remove("old.log")
    one.remove("a")
    await one.sync()
    assert "was removed at the cluster" in reasons(await two.sync("incomplete"))["a"]
    await one.sync()
    assert one.files() == {"old.log": b"log"}
    assert sorted(two.files()) == [".dfsignore", "a/.f.swp", "a/x.log", "build/y"]


@on_drives
async def test_exclusion_removes_only_what_is_synced_and_follows_a_rename(drives):
    one, two = await two_devices(drives, {"big/a/f": b"f", "big/g": b"g", "h": b"h"})
    two.write("big/g", b"edited")
    two.excluded = [b"big"]
    assert reasons(await two.sync("incomplete")).keys() == {"big/g"}
    assert two.folder.tree().keys() == {b"big", b"big/g", b"h"}
    two.excluded = []
    await in_turn(two, one)
    assert one.files() == two.files() == {"big/a/f": b"f", "big/g": b"edited", "h": b"h"}
    two.excluded = [b"big"]
    await two.sync()
    one.move("big", "huge")
    await in_turn(one, two)
    assert (two.folder.tree(), len(await drives.files())) == ({b"h": b"h"}, 3)


@on_drives
async def test_a_folder_that_is_renamed_and_excluded_at_once_stays_at_the_cluster(drives):
    one, _ = await two_devices(drives, {"photos/f": b"f", "g": b"g"})
    one.move("photos", "archive")
    one.move("g", "new/g")
    one.excluded = [b"archive", b"new"]
    assert reasons(await one.sync("incomplete")).keys() == {"new", "g"}
    assert await drives.files() == {"archive/f": b"f", "g": b"g"}
    assert one.files() == {"new/g": b"g"}
    one.excluded = [b"archive"]
    await one.sync()
    assert await drives.files() == {"archive/f": b"f", "new/g": b"g"}


@on_drives
async def test_what_is_moved_out_just_before_an_exclusion_stays(drives):
    files = {"big/keep/a/f": b"f", "big/keep/g": b"g", "big/h": b"h"}
    one, _ = await two_devices(drives, files)
    one.move("big/keep", "keep")
    one.excluded = [b"big"]
    await one.sync()
    assert one.files() == {"keep/a/f": b"f", "keep/g": b"g"}
    assert await drives.files() == files | one.files()


@on_drives
async def test_a_moved_folder_outlives_its_removal_from_an_excluded_one(drives):
    one, two = await two_devices(drives, {"big/a/f": b"f"})
    one.remove("big/a")
    two.move("big/a", "a")
    one.move("big", "old")
    two.ignored = b"old/"
    await in_turn(one, two)
    assert two.files() == await drives.files() == {"a/f": b"f"}


@on_drives
async def test_a_rename_to_an_ignored_name_is_not_undone_and_a_new_rule_removes_nothing(drives):
    one, two = await two_devices(drives, {"reports/a/f": b"f", "build/a/g": b"g"})
    two.ignored = b"old/\nbuild/\n"
    one.move("reports", "old")
    await in_turn(one, two)
    assert two.files() == {"build/a/g": b"g"}
    assert await drives.files() == {"old/a/f": b"f", "build/a/g": b"g"}


@on_drives
async def test_a_file_that_may_not_be_removed_comes_back(drives):
    one, _ = await two_devices(drives, {"a/f": b"f"})
    await chmod(drives, "a", 0o555)
    one.remove("a")
    await one.sync()
    assert one.files() == {"a/f": b"f"}


@on_drives
async def test_the_trash_of_a_lost_database_expires_and_only_its_excess(drives):
    one, two = await two_devices(drives, dict.fromkeys("abc", b"1234"))
    for name in "abc":
        one.remove(name)
    await in_turn(one, two)
    two.database.close()
    two.database = sqlite3.connect(":memory:")
    two.folder.free_bytes = lambda: 80
    await two.sync()
    two.folder.touched(next(iter(two.inode(".dfs/trash").entries.values())))
    await advance_wall_time(drives.clock, trash.AGAIN_NS / 1e9 + 1)
    await in_turn(two, two, two)
    assert (len(two.inode(".dfs/trash").entries), two.files()) == (2, {})


@on_drives
async def test_held_removals_stay_held_while_the_cluster_cannot_be_listed(drives):
    one, two = await two_devices(drives, {str(n): b"%d" % n for n in range(30)})
    for numbers, phase in ((range(14), "synced"), (range(14, 22), "incomplete")):
        for number in numbers:
            await drives.site.mount.perform(Unlink(drives.home, b"%d" % number, ROOT))
        await drives.site.mount.commit()
        await two.sync(phase)
    two.ignored, two.link.fate = b"new rule", lambda route: (0.001, "request")
    await two.sync("offline")
    two.link.fate = one.link.fate
    with Taps() as taps:
        taps.replace(mass_removals, "WINDOW_NS", 0)  # the earlier ones no longer count
        assert (await two.sync("incomplete")).held == [8, 0]


@on_drives
async def test_mass_removals_wait_in_both_directions_while_others_go_on(drives):
    files = {f"a/{n}": b"%d" % n for n in range(30)}
    one, two = await two_devices(drives, files)
    one.remove("a")
    one.write("new", b"new")
    for _ in range(2):
        assert (await one.sync("incomplete")).held == [0, 30]
    assert await drives.files() == files | {"new": b"new"}
    await decide(one, lambda engine: engine.confirm([0, 30]))
    assert await drives.tree() == {b"new": b"new"}
    await drives.site.gateways[0].parts.confirmed_removals.remove(str(ANN.uid))  # as in two weeks
    assert (await two.sync("incomplete")).held == [30, 0]
    await decide(two, lambda engine: engine.undo())
    await in_turn(two, one)
    assert one.files() == two.files() == files | {"new": b"new"}


@on_drives
async def test_a_missing_disk_a_lost_top_and_a_revoked_token_delete_nothing(drives):
    one, two = await two_devices(drives, {"a/f": b"f"})
    one.folder.is_mounted = False
    assert await one.run(once=True) is None
    one.folder.is_mounted = True
    secret = one.link.user.headers["authorization"].removeprefix("Bearer ")
    await drives.site.gateways[0].parts.tokens.documents.remove(digest_of(secret))
    one.write("b", b"b")
    status = await one.sync("stopped")
    assert ("token" in status.message, reasons(status).keys()) == (True, {"b"})
    await drives.site.mount.perform(SetAttributes(drives.home, ROOT, uid=BOB.uid))
    assert "may no longer read" in (await two.sync("stopped")).message
    assert one.files().keys() - {"b"} == two.files().keys() == (await drives.files()).keys()


@on_drives
async def test_a_full_disk_keeps_the_old_file(drives):
    one, two = await two_devices(drives, {"f": b"old", "large": LARGE})
    one.write("f", b"new")
    one.write("large", LARGE[5:])
    await one.sync()
    two.folder.is_full = True
    assert set(reasons(await two.sync("incomplete")).values()) == {"no space left on device"}
    assert two.files() == {"f": b"old", "large": LARGE}
    two.folder.is_full = False
    await two.sync()
    assert two.files() == one.files()


@on_drives
async def test_edits_in_a_share_for_viewing_stay_local(drives):
    folder = await drives.site.folder(ANN, "/ann/shown")
    await drives.site.put(ANN, "/ann/shown/f", b"ann's")
    await (await drives.site.user(ANN)).good("POST", f"files/{folder}/share", {"users": ["bob"]})
    bob = await drives.device(account=BOB, top=int(folder))
    await bob.sync()
    bob.write("f", b"bob's")
    assert reasons(await bob.sync("incomplete")) == {"f": "the folder is shared for viewing only"}
    assert (await drives.files(), bob.files()) == ({"shown/f": b"ann's"}, {"f": b"bob's"})
    bob.remove("f")
    await bob.sync()
    assert bob.files() == {"f": b"ann's"}
    bob.move("f", "g")
    assert list(reasons(await bob.sync("incomplete"))) == ["g"]
    bob.move("g", "f")
    drives.nursery.start_soon(lambda: bob.run(once=False))
    await drives.clock.sleep(2)
    share = {"users": ["bob"], "permission": "edit"}
    await (await drives.site.user(ANN)).good("POST", f"files/{folder}/share", share)
    bob.remove("f")
    await drives.clock.sleep(2)
    assert await drives.files() == {}


@on_drives
async def test_another_share_of_the_same_name_is_no_replacement(drives):
    folders = [await drives.site.folder(ANN, f"/ann/{name}") for name in ("old", "new")]
    for folder in folders:
        await (await drives.site.user(ANN)).good(
            "POST", f"files/{folder}/share", {"users": ["bob"]}
        )
    bob = await drives.device(account=BOB, top=int(folders[0]))
    await bob.sync()
    await drives.site.mount.perform(RemoveDirectory(drives.home, b"old", ROOT))
    await drives.site.mount.commit()
    bob.link.shared = [int(folders[1])]
    assert (await bob.sync("stopped")).offered == 0


@on_drives
async def test_a_restored_laptop_overwrites_and_deletes_nothing(drives):
    one, two = await two_devices(drives, {"f": b"old", "g": b"g"})
    backup = two.database.serialize()
    one.write("f", b"new")
    one.write("later", b"later")
    await in_turn(one, two)
    two.write("f", b"old")  # the files are older than the database
    two.remove("later")
    two.folder.new_own_directory(9)
    await two.sync()
    wanted = {"f": b"new", "f (conflict, pc2)": b"old", "g": b"g", "later": b"later"}
    assert plain(await drives.files()) == wanted
    two.folder.new_own_directory(3)  # the database is older, and in its old directory
    two.database.deserialize(backup)
    two.remove("g")
    await two.sync()
    assert plain(two.files()) == wanted


@on_drives
async def test_an_upload_whose_id_was_lost_does_not_keep_its_folder(drives):
    (one, _), lost = await two_devices(drives, {"a/f": b"f"}), ["answer"]
    one.link.fate = lambda route: (0.001, "" if route != "/sync/uploads" else lost and lost.pop())
    one.write("a/large", LARGE)
    await one.sync()
    one.remove("a")
    await one.sync()
    assert await drives.tree() == {}


@pytest.mark.parametrize("inner", [(), ("a/f",)])
def test_a_lost_answer_makes_no_conflict_with_oneself(tmp_path, inner):
    async def work(drives):
        one = await drives.device()
        one.place("a/f")
        for path in inner:
            await one.sync()
            one.write(path, b"f")
        one.link.fate = lambda route: (0.001, "answer" * (route == "/sync/batch"))
        await one.sync("offline")
        one.link.fate = lambda route: (0.001, "")
        one.remove("a")
        one.write("a", b"now a file")
        await one.sync()
        assert await drives.tree() == one.folder.tree() == {b"a": b"now a file"}

    with_drives(tmp_path, work)


@pytest.mark.parametrize("lost", ["request", "answer"])
def test_only_ones_own_new_folder_follows_a_rename(tmp_path, lost):
    async def work(drives):
        one = await drives.device()
        one.write("new/f", b"private")
        one.link.fate = lambda route: (0.001, lost * (route == "/sync/batch"))
        await one.sync("offline")
        one.link.fate = lambda route: (0.001, "")
        one.move("new", "private")
        if lost == "request":
            await drives.site.folder(ANN, "/ann/new")
            await drives.site.mount.commit()
        await one.sync()
        others = {b"new": None} if lost == "request" else {}
        assert await drives.tree() == {b"private": None, b"private/f": b"private", **others}

    with_drives(tmp_path, work)


@on_drives
async def test_a_folder_that_is_renamed_as_it_arrives_is_not_doubled(drives):
    one, folder = await drives.device(), int(await drives.site.folder(ANN, "/ann/new"))
    await drives.site.mount.commit()
    one.folder.on_event = lambda path: path == b"new" and one._scope.cancel()
    assert await one.run(once=True) is None
    one.folder.on_event = lambda path: None
    await drives.site.mount.perform(Rename(drives.home, b"new", drives.home, b"named", 0, ROOT))
    await drives.site.mount.commit()
    await one.sync()
    assert await drives.tree() == one.folder.tree() == {b"named": None}
    assert (await drives.attributes("named")).inode == folder


@on_drives
async def test_what_a_repair_takes_away_returns_from_a_device(drives):
    one, _ = await two_devices(drives, {"f": b"the last copy"})
    await drives.site.mount.perform(Unlink(drives.home, b"f", ROOT))  # in place of the damage
    await drives.site.mount.commit()
    at = key(ROOT_INODE) + b"bob"
    row = drives.site.scene.cluster.leading().tables.get(DENTRIES, at)
    repair = MendRecords((RecordChange(DENTRIES, at, row, row),))
    await drives.site.scene.cluster.leadership().leases.propose(repair)
    await one.sync()
    assert one.files() == await drives.files() == {"f": b"the last copy"}


async def restored_cluster(drives):
    one, two = await two_devices(drives, {"f": b"old", "g": b"g"})
    cluster = drives.site.scene.cluster
    dump = await sim_recovery.make_dump(cluster)
    one.write("f", b"new")
    await drives.site.put(ANN, "/ann/fetched", b"only on pc2")
    await kill_at_batch(two, 1)  # its download is noted, but not recorded
    await drives.site.mount.perform(Unlink(drives.home, b"fetched", ROOT))
    one.write("a/later", b"later")
    await one.sync()
    await sim_recovery.lose_masters(cluster, 1, disks=True)
    await sim_recovery.load(cluster, 1, dump)
    async with cluster.client("heir") as heir:
        await sim_recovery.until_reported(cluster, heir, len(cluster.chunkservers))
        await sim_recovery.recovery(heir, finish=True)
    await drives.clock.sleep(10)
    await one.sync()
    wanted = {"f": b"old", "f (conflict, pc1)": b"new", "g": b"g", "a/later": b"later"}
    assert plain(one.files()) == plain(await drives.files()) == wanted
    await two.sync()
    assert plain(await drives.files()) == wanted | {"fetched": b"only on pc2"}


def test_a_restored_cluster_deletes_nothing(tmp_path, expected_logs):
    expected_logs("")
    with_drives(tmp_path, restored_cluster)


# -- mutants of the rules


def trust_the_trash(taps: Taps) -> None:
    """D2"""
    taps.edit(trash.Trash._check, "sum not in record.sums", "False")


def note_no_new_folder(taps: Taps) -> None:
    """D4"""
    taps.replace(state.State, "set_made", lambda *_: None)


def forget_the_trash_unsynced(taps: Taps) -> None:
    """D4"""
    taps.edit(trash.Trash._forget, "self._state.needs_sync = True", "pass")


def take_unreadable_for_empty(taps: Taps) -> None:
    """D5"""

    def names(original, self, directory):
        try:
            return original(self, directory)
        except PermissionError:
            return []

    taps.around(FakeFolder, "names", names)


def hold_no_removal(taps: Taps) -> None:
    """D6"""
    taps.replace(mass_removals.MassRemovals, "_is_mass", lambda *_: False)


def count_no_repair(taps: Taps) -> None:
    """D7"""
    taps.replace(feed, "count_repair", lambda tables: None)


def go_by_inodes_alone(taps: Taps) -> None:
    """D8"""
    taps.edit(scanner.Scanner._moved, "birth == found.birth", "True")


def trust_the_times(taps: Taps) -> None:
    """D9"""
    taps.edit(scanner.Scanner._take_file, "not (old.is_racy or is_hinted)", "True")


def replace_a_taken_name(taps: Taps) -> None:
    """D10"""
    taps.edit(FakeFolder._free, "raise error(errno.EEXIST)", "pass")
    taps.replace(LocalSteps, "present", lambda *_: None)


# These lose no line, or only in an order of events that seeds rarely reach.
BY_SCENARIO = {
    trust_the_trash: test_a_write_through_an_old_descriptor_returns_from_the_trash,
    note_no_new_folder: partial(test_a_lost_answer_makes_no_conflict_with_oneself, inner=()),
    forget_the_trash_unsynced: test_a_return_from_the_trash_outlives_a_kill_and_then_a_power_cut,
    take_unreadable_for_empty: test_what_is_unknown_causes_nothing_and_is_named,
    hold_no_removal: test_mass_removals_wait_in_both_directions_while_others_go_on,
    count_no_repair: test_what_a_repair_takes_away_returns_from_a_device,
    go_by_inodes_alone: test_a_new_folder_with_a_reused_inode_is_no_rename,
    trust_the_times: test_a_second_write_within_one_tick_of_the_clock_is_seen,
    replace_a_taken_name: test_names_that_do_not_fit_are_skipped,
}


@pytest.mark.long
@pytest.mark.parametrize("plant", BY_SCENARIO, ids=lambda plant: plant.__name__)
def test_a_scenario_finds_a_mutant(plant, tmp_path) -> None:
    with Taps() as taps:
        plant(taps)
        with pytest.RaisesGroup(AssertionError, flatten_subgroups=True, allow_unwrapped=True):
            BY_SCENARIO[plant](tmp_path)
