"""A rewind undoes each difference or names it (R10), and its preview warns of what else it does."""

import json

from dfs.client import snapshots
from dfs.client.trash import TrashCan
from dfs.files.rewind.nodes import Reason, Remainder
from dfs.files.rewind.rewind import Rewind
from dfs.files.trees import Progress
from dfs.messages.common import ROOT
from dfs.messages.operations import QuotaState, RemoveXattr, SetQuota
from dfs.rules.namespace.flags import NO_DUMP
from dfs.rules.namespace.rewinding import CAPABILITY, SAMBA_ACL
from dfs.rules.namespace.rights import S3_RECORD
from tests.rewind.desk import ANN, BOB, Desk, changes, skips, warnings
from tests.shards.rig import refusal
from tests.support.audit_trail import turn_on
from tests.support.sim_snapshots import take
from tests.volumes.rig import LARGE, Rig, case

PING = bytes.fromhex("0100000200200000000000000000000000000000")


def desks(rig):
    return [Desk(rig.client, caller) for caller in (ANN, BOB, ROOT)]


@case((Rewind._remaining, "applied, left.nodes", "applied, []"))
async def test_what_appears_during_a_rewind_is_named(rig: Rig):
    ann, bob, _ = desks(rig)
    await take(rig.client, b"good")
    await ann.write("new", b"1")
    pending = ["newer"]

    class Meanwhile(Progress):
        async def check(self):
            while pending:
                await bob.write(pending.pop(), b"2")

    assert skips(await ann.rewind("good", progress=Meanwhile())) == {"newer": Reason.MEANWHILE}


@case()
async def test_root_restores_the_systems_attributes_and_names_the_marks_that_stay(rig: Rig):
    root = Desk(rig.client)
    await root.mkdir("upper")
    for path in ("su", "ping", "doc", "flagged", "gained"):
        await root.write(path, b"good")
    await root.change("su", mode=0o4755)
    await root.set_xattr("ping", CAPABILITY, PING)
    await root.set_xattr("doc", SAMBA_ACL, b"the board")
    await root.set_xattr("upper", b"trusted.overlay.opaque", b"y")
    await take(rig.client, b"good")
    good = await root.state()
    assert skips(await root.preview("good")) == {}
    for path in ("su", "ping"):
        await root.change(path, uid=ANN.uid)
    await rig.client.perform(
        RemoveXattr(await root.inode("ping"), CAPABILITY, ROOT)
    )  # as Linux does
    await root.save("doc", b"bad")
    await root.change("flagged", flags=NO_DUMP)
    await root.set_xattr("gained", CAPABILITY, PING)
    await rig.client.perform(
        RemoveXattr(await root.inode("upper"), b"trusted.overlay.opaque", ROOT)
    )
    expected = {
        "su": f"{Remainder.SET_ID} `chmod 4755`",
        "ping": Remainder.CAPABILITY,
        "flagged": Remainder.FLAGS,
    }
    assert skips(await root.preview("good")) == expected == skips(await root.rewind("good"))
    assert {path for path, one in (await root.state()).items() if one != good[path]} == {
        "su",
        "ping",
    }


@case()
async def test_a_user_is_told_what_only_root_restores(rig: Rig):
    ann, bob, root = desks(rig)
    for path in ("saved by bob", "lost its list", "labelled"):
        await ann.write(path, b"good")
    await bob.write("another list", b"good")
    for path in ("lost its list", "another list"):
        await root.set_xattr(path, SAMBA_ACL, b"the board")
    await take(rig.client, b"good")
    await bob.save("saved by bob", b"bad")
    await ann.save("lost its list", b"bad")
    await ann.write("another list", b"bad!")
    await root.set_xattr("another list", SAMBA_ACL, b"everybody")
    await root.set_xattr("labelled", b"security.selinux", b"x")
    expected = {
        "saved by bob": Remainder.OWNER,
        "another list": Reason.WOULD_OPEN,
        "labelled": "only root can restore security.selinux",
    }
    assert skips(await ann.preview("good")) == expected == skips(await ann.rewind("good"))
    assert (
        await rig.client.get_xattr(await ann.inode("lost its list"), SAMBA_ACL, ROOT)
        == b"the board"
    )


@case()
async def test_the_owner_gets_back_an_objects_tags(rig: Rig):
    ann, bob, root = desks(rig)
    for path in ("tagged", "untagged"):
        await ann.write(path, b"1")
    await root.set_xattr("tagged", S3_RECORD, b'{"tags":{"state":"good"}}')
    await take(rig.client, b"good")
    for path in ("tagged", "untagged"):
        await root.set_xattr(path, S3_RECORD, b'{"tags":{"state":"bad"}}')
    assert skips(await bob.rewind("good")) == dict.fromkeys(
        ("tagged", "untagged"), Remainder.DESCRIPTION
    )
    assert skips(await ann.rewind("good")) == {}
    record = await rig.client.get_xattr(await ann.inode("tagged"), S3_RECORD, ROOT)
    assert json.loads(record)["tags"] == {"state": "good"}


@case()
async def test_the_end_of_a_hard_link_is_named_once(rig: Rig):
    root = Desk(rig.client)
    await root.mkdir("d")
    await root.write("d/a", b"1")
    await root.link("d/a", "outside")
    await take(rig.client, b"good")
    await root.write("d/a", b"2")
    for attempt in (root.preview, root.rewind):
        assert skips(await attempt("good", "d")) == {"a": Remainder.SEPARATED}
    assert skips(await root.preview("good", "d")) == {}


@case()
async def test_files_that_cannot_be_renamed_back_are_copied(rig: Rig):
    root = Desk(rig.client)
    await root.mkdir("a", "b")
    for name in "ab":
        limit = SetQuota(
            await root.inode(name), 0, len(LARGE) * 3 // 2 + 65536, QuotaState.IN_FORCE, ROOT
        )
        await rig.client.perform(limit)
        await root.write(f"{name}/big", LARGE + name.encode())
    await take(rig.client, b"good")
    good = await root.state()
    for old, new in (("a/big", "swap"), ("b/big", "a/big"), ("swap", "b/big")):
        await root.move(old, new)
    assert skips(await root.rewind("good")) == {}
    assert await root.state() == good


@case()
async def test_an_unfinished_upload_is_named(rig: Rig):
    root = Desk(rig.client)
    await take(rig.client, b"good")
    await root.mkdir("new", "new/deeper")
    for path in ("new/deeper/.dfs-s3-0123456789abcdef", "new/file"):
        await root.write(path, b"")
    for attempt in (root.preview, root.rewind):
        done = await attempt("good")
        assert (changes(done), skips(done)) == (
            {"new/file": "remove"},
            {"new/deeper": Reason.UPLOAD},
        )


@case()
async def test_a_running_postgresql_refuses_the_rewind_and_a_restored_pid_file_does_not(rig: Rig):
    root = Desk(rig.client)
    await root.mkdir("data", "data/base")
    for path in ("data/postmaster.pid", "data/base/1", "other.pid"):
        await root.write(path, b"1\n")
    await take(rig.client, b"good")
    await rig.clock.sleep(1)
    for path in ("data/base/1", "other.pid"):
        await root.write(path, b"2\n")
    assert "data/postmaster.pid shows that PostgreSQL runs" in await refusal(root.preview("good"))
    assert "../postmaster.pid shows" in await refusal(root.preview("good", "data/base"))
    await root.remove("data/postmaster.pid")
    done = await root.rewind("good")
    assert (skips(done), [path for path, _ in warnings(done, "running")]) == ({}, ["other.pid"])
    assert changes(await root.rewind(done.undo_snapshot))["data/postmaster.pid"] == "remove"


@case()
async def test_colleagues_work_is_named_first_and_their_new_files_can_stay(rig: Rig):
    ann, bob, root = desks(rig)
    await turn_on(rig.client)
    await ann.write("table", b"1")
    await take(rig.client, b"good")
    await ann.mkdir("notes")
    for number in range(5):
        await ann.write(f"notes/{number}", b"pay")
    for path in ("table", "notes/thesis"):
        await bob.write(path, b"2")
    found = warnings(await root.preview("good"), "colleague")
    his = {"notes/thesis": "user 1002's new file is removed", "table": "user 1002's changes go"}
    assert dict(found[:2]) == his
    assert found[-1] == (".", "user 1001's work on 2 more files goes")
    await bob.write("table-wal", b"its log")
    assert skips(await root.rewind("good", remove_only=ANN)) == {}
    assert await root.contents() == {"table": b"1", "notes": None, "notes/thesis": b"2"}


@case()
async def test_by_names_a_colleagues_rows_that_go(rig: Rig):
    ann, bob, _ = desks(rig)
    await turn_on(rig.client)
    for path in ("orders", "hers alone"):
        await bob.write(path, b"head")
    await take(rig.client, b"good")
    await bob.write("orders", b"head, rows")
    await rig.client.commit()
    for path in ("orders", "hers alone"):
        await ann.write(path, b"wrong")
    [(path, text)] = warnings(await bob.preview("good", by=ANN), "colleague")
    assert (path, text[:24]) == ("orders", "what others have written")


@case()
async def test_by_works_after_rewinds_that_were_undone(rig: Rig):
    ann, bob, root = desks(rig)
    await turn_on(rig.client)
    for path in "12345":
        await bob.write(path, b"good")
    await take(rig.client, b"good")
    await bob.write("work", b"bob")
    await bob.save("5", b"bob")
    await rig.clock.sleep(3)
    good = await root.contents()
    await ann.write("1", b"bad")
    await ann.move("2", "2.x")
    await ann.remove("3", "4")
    for path in ("4", "note"):
        await ann.write(path, b"bad")
    await ann.save("5", b"bad")
    bad = await root.contents()
    for by in (None, ANN):
        await root.rewind((await root.rewind("good", by=by)).undo_snapshot)
        assert await root.contents() == bad
    assert skips(await root.rewind("good", by=ANN)) == {}
    assert await root.contents() == good


@case()
async def test_a_version_returns_from_a_read_only_folder_in_the_trash(rig: Rig):
    ann = Desk(rig.client, ANN, "/ours/top")
    await turn_on(rig.client)
    await ann.mkdir("/ours/top")
    await ann.write("in no snapshot", b"1")
    await rig.clock.sleep(3)
    since_ns = rig.client.now_ns()
    await rig.clock.sleep(3)
    await ann.mkdir("bin")
    await ann.move("in no snapshot", "bin/a")
    await ann.remove("bin/a")
    await ann.change("bin", mode=0o555)
    await ann.remove("bin")
    await ann.rewind(since_ns, by=ANN)
    assert await ann.contents() == {"in no snapshot": b"1"}


@case()
async def test_the_replaced_contents_of_young_hard_links_stay_in_the_trash(rig: Rig):
    root = Desk(rig.client)
    await root.write("a", b"1")
    await root.link("a", "b")
    await take(rig.client, b"good")
    await root.write("a", b"2")
    await root.rewind("good")
    (kept,) = await TrashCan(rig.client, ROOT).versions(b"/ours/a")
    assert kept.lost.ends_ns - kept.lost.lost_ns > 29 * 86_400 * 10**9


@case()
async def test_the_future_and_closed_snapshots_are_explained(rig: Rig):
    ann = Desk(rig.client, ANN)
    await turn_on(rig.client)
    await take(rig.client, b"good")
    since_ns = rig.client.now_ns()
    await ann.write("new", b"1")
    assert "has not come yet" in await refusal(ann.preview(since_ns + 3600 * 10**9))
    await snapshots.set_access(rig.client, root_only=True)
    assert "only root may use snapshots" in await refusal(ann.preview(since_ns))
    assert warnings(await ann.preview(since_ns, by=ANN), "undo")
