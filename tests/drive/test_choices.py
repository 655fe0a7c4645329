"""What a user ignores or excludes stays so, however it is written and whoever renames it."""

import msgspec
import pytest

from dfs.remote.drive import copy_moves
from dfs.remote.drive.choices import SETTING, Followed
from dfs.remote.drive.names import Rules
from dfs.remote.drive.nodes import IGNORED
from tests.drive.devices import in_turn, on_drives, reasons, two_devices, with_drives
from tests.drive.histories import act
from tests.support.web_files import as_volume


@pytest.mark.parametrize(
    "text",
    [
        "Bu\u0308ro/\n".encode(),
        "*.log\r\n/Büro/key.pem\r\n".encode("utf-16"),
        "Büro/*\r\n".encode("utf-16-le"),
        "# Schlüssel\r\n*.pem\r\n".encode("cp1252"),
        ".\\Büro\\key.pem".encode("utf-8-sig"),
        "BÜRO\\".encode(),
    ],
)
def test_a_rule_matches_as_people_write_it(text: bytes) -> None:
    rules = Rules(text, (), lambda _: "", folds_case=True)
    for path in ("Büro/key.pem", "Bu\u0308ro/key.pem"):
        assert rules.problem(path.encode(), is_folder=False) == IGNORED
    assert rules.problem(b"other", is_folder=False) == ""


@pytest.mark.parametrize(
    "text",
    [
        "Büro/\r\n".encode("cp1252"),
        b"*.log\n" + "key.pem\r\n".encode("utf-16-le"),
        "*.log\r\n".encode("utf-16") + b"keys.pem\r\n",
    ],
)
def test_an_encoding_that_is_in_doubt_is_refused(text: bytes) -> None:
    with pytest.raises(ValueError, match="as UTF-8"):
        Rules(text, (), lambda _: "")


@on_drives
async def test_what_is_ignored_stays_so_through_renames_and_a_restore(drives):
    one, two = await two_devices(drives, {"a/b/f": b"f"})
    two.ignored = b"/a/b/*.pem\n/secrets/\n*.tmp\n"
    for path in ("a/b/key.pem", "secrets/s", "draft.tmp"):
        two.write(path, b"local")
    await two.sync()
    one.move("a", "x")
    two.move("a/b", "a/y")
    two.move("secrets", "vault")
    two.move("draft.tmp", "draft")
    await in_turn(one, two)
    two.write("x/y/later.pem", b"local")
    two.folder.restore(two.folder.image(), keeps_inodes=False)
    await two.sync()
    assert (await drives.files()).keys() == {"x/y/f", "draft"}
    two.ignored = b""
    await two.sync()
    assert await drives.files() == two.files()


@on_drives
async def test_an_exclusion_follows_its_file_or_folder_and_leaves_the_old_name(drives):
    one, two = await two_devices(drives, {"a/film": b"1", "big/f": b"2", "disk": b"3"})
    two.excluded = [b"a/film", b"big", b"disk"]
    await two.sync()
    one.write("a/film", b"saved")
    await in_turn(one, two)
    one.move("a", "b")
    one.move("big", "huge")
    one.move("disk", "image")
    for path in (newcomers := {"a/film", "big/new", "disk"}):
        one.write(path, b"new")
    await in_turn(one, two)
    assert two.files().keys() == newcomers
    one.move("b/film", "movie")
    await in_turn(one, two)
    two.folder.restore(two.folder.image(), keeps_inodes=False)
    await two.sync()
    assert two.files().keys() == newcomers
    two.excluded = []
    await two.sync()
    assert two.files() == one.files()


@on_drives
async def test_an_ignored_file_stays_so_when_it_is_renamed_and_saved_at_once(drives):
    device = await drives.device()
    device.ignored = b"/a\n/b\n/c\n"
    act(device, "edit a, edit b, edit c")
    drives.nursery.start_soon(lambda: device.run(once=False))
    await drives.clock.sleep(3)
    act(device, "mv a x, save x, save b, mv b y, mv c z, mv z z.bak, edit z, edit other")
    await drives.clock.sleep(8)
    assert (await drives.files()).keys() == {"other"}
    assert device.engine.status().phase == "synced"


@on_drives
async def test_what_resembles_a_missing_ignored_file_is_held_back(drives):
    device = await drives.device()
    device.ignored = b"/key\n"
    device.write("key", b"correct horse battery staple")
    await device.sync()
    act(device, "mv key moved, save moved, edit other")
    for _ in range(2):
        assert "the rule /key" in reasons(await device.sync("incomplete"))["moved"]
        assert (await drives.files()).keys() == {"other"}
    device.ignored += b"!/moved\n"
    await device.sync()
    assert await drives.files() == device.files()


@on_drives
async def test_choices_and_edits_follow_a_move_between_volumes(drives):
    await as_volume(drives.site, "/ann/q")
    files = {"big/f": b"1", "d/film": b"22", "ruled/in/f": b"333", "doc": b"4444", "old": b"5"}
    one, two = await two_devices(drives, files | {"twin": b"6666"})
    two.excluded = [b"big", b"d/film", b"old"]
    two.ignored = b"/ruled/*.pem\n"
    two.write("ruled/key.pem", b"local")
    await two.sync()
    act(one, "mv big q/huge, mv d q/d, mv ruled q/r, mv doc q/paper, rm old, rm twin")
    act(two, "edit doc")
    await in_turn(one, two, one)
    assert two.files() == {"q/r/in/f": b"333", "q/r/key.pem": b"local", "q/paper": b"4444, edited"}
    assert one.files().keys() == {"q/huge/f", "q/d/film", "q/r/in/f", "q/paper"}
    (row,) = two.database.execute("SELECT value FROM settings WHERE key=?", (SETTING,))
    exclusions = msgspec.msgpack.decode(row[0], type=Followed).exclusions
    is_gone = {exclusion.path: exclusion.is_gone for exclusion in exclusions}
    assert is_gone == {b"q/huge": False, b"q/d/film": False, b"old": True}


@on_drives
async def test_a_renamed_ignored_file_is_held_back_when_rewritten_or_its_name_is_reused(drives):
    device = await drives.device()
    device.ignored = b"/key\n/pay.xlsx\n/notes.txt\n"
    device.write("key", b"correct horse battery staple")
    device.write("pay.xlsx", b"compressed salaries")
    device.write("notes.txt", b"what to buy tomorrow")
    act(device, "edit synced.xlsx")
    await device.sync()
    act(device, "mv key moved, save moved, edit key, edit other")
    act(device, "rm pay.xlsx, edit may.xlsx, mv synced.xlsx renamed.xlsx, edit far/new.xlsx")
    act(device, "save notes.txt, edit new.txt")
    for _ in range(2):
        assert reasons(await device.sync("incomplete")).keys() == {"moved", "may.xlsx"}
        act(device, "edit later.xlsx")
    uploaded = {"other", "renamed.xlsx", "far/new.xlsx", "new.txt", "later.xlsx"}
    assert (await drives.files()).keys() == uploaded


def test_edits_follow_large_files_and_folders_between_volumes(tmp_path, monkeypatch):
    monkeypatch.setattr(copy_moves, "SUMMED_MAX_BYTES", 1)

    async def work(drives):
        await as_volume(drives.site, "/ann/q")
        one, two = await two_devices(drives, {"d/in/f": b"ff", "d/g": b"gg", "large": b"large"})
        act(one, "mv d q/e, mv large q/large")
        act(two, "edit d/in/f, save large")
        await in_turn(one, two, one)
        wanted = {"q/e/in/f": b"ff, edited", "q/e/g": b"gg", "q/large": b"large, saved"}
        assert one.files() == two.files() == wanted

    with_drives(tmp_path, work)
