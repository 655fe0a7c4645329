"""Undoing one person's changes keeps those of the colleagues."""

from dfs.admin import audit_settings
from dfs.files.audit.records import path_text
from dfs.files.identities import IdentityFinder
from dfs.files.rewind.nodes import Reason, Remainder
from dfs.files.rewind.stories import path_bytes
from dfs.files.rewind.summary import text_of
from dfs.messages.audit import AuditSettings
from dfs.messages.common import ROOT
from dfs.volume_moves import steps
from tests.rewind.desk import ANN, BOB, Desk, changes, skips
from tests.shards import rig as of_shards
from tests.shards.rig import refusal
from tests.support.audit_trail import turn_on
from tests.support.sim_snapshots import take
from tests.volumes.rig import Rig, case


async def pause(rig):
    await rig.client.commit()
    await rig.clock.sleep(3)


@case()
async def test_work_before_and_after_the_damage_is_kept(rig: Rig):
    ann, bob = Desk(rig.client, ANN), Desk(rig.client, BOB)
    await turn_on(rig.client)
    await bob.mkdir("d")
    for path in ("d/plain", "edited before", "edited after", "emptied", "only his"):
        await bob.write(path, b"old")
    await take(rig.client, b"good")
    for path in ("edited before", "made before", "made and removed", "emptied"):
        await bob.save(path, b"bob")
    await pause(rig)

    await ann.write("d/plain", b"bad")
    await ann.move("d/plain", "d/plain.locked")
    for path in ("edited before", "made before", "edited after"):
        await ann.save(path, b"bad")
        await ann.move(path, f"{path}.locked")
    await ann.change("emptied", size_bytes=0)
    await ann.remove("made and removed")
    await ann.mkdir("hers", "used")
    await ann.write("hers/note", b"pay")
    await pause(rig)

    await bob.move("d", "e")
    for path in ("edited after.locked", "only his", "used/his"):
        await bob.save(path, b"bob")
    assert skips(await bob.rewind("good", by=ANN)) == {}
    his = "edited before", "edited after", "made before", "made and removed", "only his", "emptied"
    expected = {"e": None, "e/plain": b"old", "used": None, "used/his": b"bob"}
    assert await bob.contents() == expected | dict.fromkeys(his, b"bob")
    assert changes(await bob.preview("good", by=ANN)) == {}


@case()
async def test_it_needs_no_snapshot_and_names_what_it_cannot_undo(rig: Rig):
    ann, bob = Desk(rig.client, ANN, "/ours/top"), Desk(rig.client, BOB, "/ours/top")
    await turn_on(rig.client)
    await ann.mkdir("/ours/top")
    await ann.mkdir("private", mode=0o700)
    for path in ("saved", "in place", "moved out", "taken", "private/secret"):
        await ann.write(path, b"old")
    await pause(rig)
    since_ns = rig.client.now_ns()
    await pause(rig)
    await ann.save("saved", b"bad")
    await ann.write("in place", b"bad")
    await ann.move("moved out", "/ours/elsewhere")
    await ann.remove("taken", "private/secret")
    await bob.write("taken", b"bob")
    done = await bob.rewind(since_ns, by=ANN)
    assert (changes(done), (await bob.contents())["saved"]) == ({"saved": "contents"}, b"old")
    assert skips(done) == {
        "in place": Reason.NOT_KEPT,
        "moved out": Reason.MOVED_OUT,
        "taken": Reason.NAME_TAKEN,
    }
    await ann.move("/ours/top", "/ours/other")
    assert "folder above" in await refusal(bob.preview(since_ns, "/ours/other", by=ANN))


@case()
async def test_a_hidden_link_is_no_removal_and_a_stranger_is_refused(rig: Rig):
    """A versioned bucket links each object before it is replaced."""
    ann = Desk(rig.client, ANN)
    await turn_on(rig.client)
    await ann.write("a", b"old")
    await take(rig.client, b"good")
    await ann.link("a", ".dfs-s3-version")
    await ann.save("a", b"bad")
    assert "check the name" in await refusal(ann.preview("good", by=BOB))
    done = await ann.rewind("good", by=ANN)
    assert (changes(done), skips(done)) == ({"a": "contents"}, {})


@case()
async def test_closed_folders_hard_links_and_what_came_from_outside_are_left(rig: Rig):
    ann, bob = Desk(rig.client, ANN, "/ours/top"), Desk(rig.client, BOB, "/ours/top")
    await turn_on(rig.client)
    await ann.mkdir("/ours/top", "hr", "hr/sub")
    for path in ("/ours/outside", "linked"):
        await ann.write(path, b"old")
    await ann.link("linked", "/ours/link")
    await take(rig.client, b"good")
    await Desk(rig.client).change("top/hr", mode=0o700)
    await Desk(rig.client).write("top/hr/sub/secret", b"1")
    await ann.remove("hr/sub/secret", "hr/sub")
    await ann.move("/ours/outside", "x")
    await ann.move("x", "y")
    await ann.write("linked", b"bad")
    done = await bob.preview("good", by=ANN)
    assert (changes(done), skips(done)) == (
        {},
        {"linked": Reason.HARD_LINKS, "y": Reason.MOVED_OUT},
    )


@case()
async def test_the_mode_and_owner_that_a_save_has_brought_are_undone(rig: Rig):
    root, ann, bob = Desk(rig.client), Desk(rig.client, ANN), Desk(rig.client, BOB)
    await turn_on(rig.client)
    await bob.write("script", b"old", 0o775)
    await take(rig.client, b"good")
    good = await root.state()
    await ann.save("script", b"bad")
    assert skips(await root.rewind("good", by=ANN)) == {}
    assert await root.state() == good


@case()
async def test_changes_through_a_new_hard_link_are_undone_with_it(rig: Rig):
    ann = Desk(rig.client, ANN)
    await turn_on(rig.client)
    await ann.write("file", b"old")
    await take(rig.client, b"good")
    good = await ann.state()
    await ann.link("file", "link")
    await ann.write("link", b"bad")
    await ann.change("link", mode=0o600)
    assert skips(await ann.rewind("good", by=ANN)) == {}
    assert await ann.state() == good


@case()
async def test_a_written_hard_link_and_one_that_returns_as_a_copy_are_named(rig: Rig):
    ann = Desk(rig.client, ANN)
    await turn_on(rig.client)
    await ann.write("file", b"old")
    for name in ("saved", "removed"):
        await ann.link("file", name)
    await take(rig.client, b"good")
    await ann.save("saved", b"bad")
    await ann.write("removed", b"bad")
    await ann.remove("removed")
    done = await ann.rewind("good", by=ANN)
    assert skips(done) == {"file": Reason.HARD_LINKS, "saved": Remainder.SEPARATED}
    assert await ann.contents() == {"file": b"bad", "removed": b"bad", "saved": b"old"}


def test_names_that_are_not_utf_8_stay_distinct():
    assert [text_of(name) for name in (b"M\xe4rz", b"M\xf6rz")] == [r"M\xe4rz", r"M\xf6rz"]


def test_paths_of_the_trail_are_decoded_exactly():
    path = "/ä\\x41\n€".encode() + b"\xff\\"
    assert path_bytes(path_text(path)) == path


@of_shards.case()
async def test_the_move_of_a_volume_is_not_undone(rig):
    root = Desk(rig.client, top="/v")
    await audit_settings.change(rig.client, AuditSettings(True))
    await root.write("0/a", b"1")
    await take(rig.client, b"good")
    await steps.move(rig, b"/v/0", 1)
    for path in ("", "0"):
        assert "moved to another shard" in await refusal(root.preview(1, path, by=ROOT))
    assert "moved to another shard" in await refusal(root.preview("good", "0"))
    assert changes(await root.rewind("good")) == {}
    assert (await root.contents())["0/a"] == b"1"


@case()
async def test_what_was_removed_from_a_folder_that_became_read_only_comes_back(rig: Rig):
    ann = Desk(rig.client, ANN, "/ours/top")
    await turn_on(rig.client)
    await ann.mkdir("/ours/top", "folder")
    for path in ("moved", "changed", "folder/inner"):
        await ann.write(path, b"old")
    await take(rig.client, b"good")
    good = await ann.contents()
    for by in (ANN, None):
        await ann.mkdir("bin")
        await ann.write("changed", b"bad")
        for path in ("moved", "changed", "folder"):
            await ann.move(path, f"bin/{path}")
        await ann.remove("bin/moved", "bin/changed", "bin/folder/inner", "bin/folder")
        await ann.change("bin", mode=0o555)
        await ann.remove("bin")
        assert skips(await ann.rewind("good", by=by)) == {}
        assert await ann.contents() == good


@case()
async def test_permissions_that_came_with_a_save_are_undone(rig: Rig):
    ann, bob = Desk(rig.client, ANN), Desk(rig.client, BOB)
    await turn_on(rig.client)
    paths = "plain", "closed before", "closed after"
    for path in paths:
        await bob.write(path, b"old")
    await take(rig.client, b"good")
    await bob.change("closed before", mode=0o660)
    await pause(rig)
    for path in paths:
        await ann.write("new", b"bad")
        await ann.change("new", mode=0o660)
        await pause(rig)
        await ann.move("new", path)
    await bob.of(ROOT).change("closed after", mode=0o640)
    assert skips(await bob.of(ROOT).rewind("good", by=ANN)) == {}
    assert await bob.contents() == dict.fromkeys(paths, b"old")
    assert [(await bob.find(path)).mode & 0o777 for path in paths] == [0o664, 0o660, 0o640]


@case()
async def test_a_file_from_the_trash_gets_its_identity_back_from_a_later_version(rig: Rig):
    ann, finder = Desk(rig.client, ANN), IdentityFinder(rig.client)
    await turn_on(rig.client)
    await ann.write("text", b"good")
    await rig.client.commit()
    identity = await finder.assign(await ann.inode("text"), rig.ours)
    await take(rig.client, b"good")
    await ann.move("text", "backup")  # Word's save, as WebDAV carries it out
    await ann.link("backup", "text")
    await ann.save("text", b"bad")
    await rig.client.commit()
    await finder.pass_to(await finder.locate(identity), await ann.inode("text"), rig.ours)
    await ann.remove("backup")
    await ann.move("text", "text.locked")
    await pause(rig)
    assert (await finder.locate(identity)).holder == await ann.inode("text.locked")
    await ann.rewind("good", by=ANN)
    assert await ann.contents() == {"text": b"good"}
    assert (await finder.locate(identity)).holder == await ann.inode("text")


@case()
async def test_a_folder_does_not_move_back_below_itself(rig: Rig):
    ann, bob = Desk(rig.client, ANN), Desk(rig.client, BOB)
    await turn_on(rig.client)
    await ann.mkdir("outer", "outer/inner")
    await take(rig.client, b"good")
    await ann.move("outer/inner", "inner")
    await bob.move("outer", "inner/outer")
    await pause(rig)
    assert "inner" in skips(await ann.rewind("good", by=ANN))
    assert await ann.contents() == {"inner": None, "inner/outer": None}
