"""The rules of `dfs.files.rewind`, and the refusals. Each edit must make its case fail."""

import pytest

from dfs.client import classes, snapshots
from dfs.client.trash import TrashCan
from dfs.files import from_snapshot
from dfs.files.rewind import checks, folder, rewind, sides, to_snapshot
from dfs.files.rewind.applying import Applying
from dfs.files.rewind.inquiry import Inquiry
from dfs.files.rewind.nodes import Reason, Remainder
from dfs.files.rewind.rewind import Rewind
from dfs.files.trees import Progress
from dfs.files.user_files import Files
from dfs.messages.common import ROOT
from dfs.messages.operations import Keep, QuotaState, SetQuota
from dfs.messages.rewind import ListDifferences
from dfs.messages.trash import EmptyTrash
from dfs.remote.crypt import marks
from dfs.rules.namespace.flags import IMMUTABLE
from dfs.rules.namespace.records import key
from dfs.rules.namespace.tables import DENTRIES
from master.history import fates
from master.history.snapshots import diff
from master.state.snapshots import past
from tests.rewind.desk import ANN, BOB, Desk, changes, skips, warnings
from tests.shards import rig as of_shards
from tests.shards.rig import refusal
from tests.support import sim_shards
from tests.support.scenarios import content
from tests.support.sim_packs import Packs
from tests.support.sim_snapshots import take
from tests.volumes.rig import LARGE, Rig, case, outcome

NOISE = content(2, len(LARGE))


def desks(rig):
    return [Desk(rig.client, caller) for caller in (ANN, BOB, ROOT)]


async def handles(desk, path):
    return [
        one.handle for one in (await desk.client.chunk_map(await desk.inode(path), 0, 9)).chunks
    ]


@case(constants=((diff, "PAGE", 3), (fates, "CHUNKS_MAX", 1)))
async def test_a_colleague_undoes_the_bad_day_without_copying_chunks(rig: Rig):
    ann, bob, _ = desks(rig)
    await ann.mkdir("d", "d/e")
    for path in ("d/e/in place", "saved", "removed", "untouched"):
        await ann.write(path, LARGE)
    snapshot, good = await take(rig.client, b"good"), await ann.state()
    chunks, mtime_ns = await handles(ann, "d/e/in place"), (await ann.find("d/e/in place")).mtime_ns
    await ann.write("d/e/in place", NOISE)
    await ann.change("d/e/in place", mtime_ns=mtime_ns)
    await ann.save("saved", NOISE)
    await ann.move("saved", "saved.locked")
    await ann.remove("removed")
    await ann.write("README", b"pay")
    bad = await ann.state()

    preview = await bob.preview(rig.client.now_ns())
    assert (preview.snapshot, await ann.state()) == ("good", bad)
    assert abs(preview.time.timestamp() - snapshot.taken_ns / 1e9) < 1e-3
    assert changes(preview) == {
        "README": "remove",
        "d/e/in place": "contents",
        "removed": "restore",
        "saved.locked": "rename+contents",
    }
    done = await bob.rewind("good")
    assert (await ann.state(), await handles(ann, "d/e/in place")) == (good, chunks)
    for path in (b"/ours/README", b"/ours/d/e/in place"):
        (kept,) = await TrashCan(rig.client, ROOT).versions(path)
        assert kept.lost.ends_ns - kept.lost.lost_ns > 29 * 86_400 * 10**9
    for time_ns in (rig.client.now_ns(), snapshot.taken_ns // 10**9 * 10**9):
        assert (await bob.preview(time_ns)).snapshot == "good"
    await bob.rewind(done.undo_snapshot)
    assert await ann.state() == bad


@case((Applying._remove, "stamp_of(node.known)", "None"))
async def test_what_is_written_during_a_rewind_stays(rig: Rig):
    ann, bob, _ = desks(rig)
    await ann.write("old", b"1")
    await take(rig.client, b"good")
    for path in ("old", "new"):
        await ann.write(path, b"2")
    pending = ["old", "new"]

    class Meanwhile(Progress):
        async def check(self):
            while pending:
                await ann.write(pending.pop(), b"3")

    done = await bob.rewind("good", progress=Meanwhile())
    assert await ann.contents() == {"old": b"3", "new": b"3"}
    assert (done.changed, done.skipped) == (0, 2)


@case((Rewind._planned_again, "if any(", "if False and any("))
async def test_what_the_trash_loses_during_a_rewind_is_copied(rig: Rig):
    ann, _, root = desks(rig)
    await ann.mkdir("d")
    for path in ("d/plain", "handed over"):
        await ann.write(path, LARGE)
    await take(rig.client, b"good")
    await root.change("handed over", uid=BOB.uid)
    await root.remove("d/plain", "d", "handed over", keep=Keep.ALONE)
    await rig.client.commit()

    class Meanwhile(Progress):
        async def check(self):
            await rig.client.cluster_call(EmptyTrash(0, ROOT), may_last=True)

    done = await ann.rewind("good", progress=Meanwhile())
    assert (skips(done), len(changes(done))) == ({}, 3)
    assert await root.contents() == {"d": None, "d/plain": LARGE, "handed over": LARGE}


@case(
    (to_snapshot.plan, "entry.inode in pairing.private", "False"),
    (to_snapshot.plan, "_leave_unread(sides, old, new, nodes)", "pass"),
    (checks._may_restore, "can(node.frozen, caller, READ)", "True"),
)
async def test_private_files_are_neither_shown_nor_changed(rig: Rig):
    ann, bob, _ = desks(rig)
    await ann.mkdir("closed", "opened later", mode=0o700)
    await ann.mkdir("closed later")
    for name in ("closed", "opened later", "closed later"):
        await ann.write(f"{name}/secret", b"1")
    for name, mode in (("misplaced", 0o664), ("draft", 0o600), ("hers", 0o644)):
        await ann.write(name, b"1", mode)
    await take(rig.client, b"good")
    for name in ("closed", "opened later", "closed later"):
        await ann.move(f"{name}/secret", f"{name}/another secret")
    await ann.change("opened later", mode=0o775)
    await ann.change("closed later", mode=0o700)
    await ann.change("misplaced", mode=0o600)
    await ann.move("misplaced", "closed/misplaced")
    await ann.change("draft", mode=0o664)
    for name in ("draft", "hers"):
        await ann.write(name, b"2")
    before = await ann.state()
    done = await bob.rewind("good")
    assert (changes(done), await ann.state()) == ({}, before)
    assert skips(done) == {
        **dict.fromkeys(("closed later", "opened later"), Reason.NOT_OWNER),
        **dict.fromkeys(("draft", "hers", "misplaced"), Reason.FORBIDDEN),
    }


@case()
async def test_a_planted_file_does_not_get_private_contents(rig: Rig):
    ann, bob, _ = desks(rig)
    await ann.write("diary", b"secret", 0o600)
    await take(rig.client, b"good")
    good = await ann.state()
    await bob.save("diary", b"planted")
    await ann.rewind("good")
    assert await ann.state() == good


@case()
async def test_a_file_from_a_closed_folder_is_not_taken_for_a_new_one(rig: Rig):
    ann, bob, _ = desks(rig)
    await ann.mkdir("drafts", mode=0o700)
    await ann.write("drafts/report", b"1")
    await take(rig.client, b"good")
    await ann.move("drafts/report", "report")
    done = await bob.rewind("good")
    assert (changes(done), skips(done)) == ({}, {"report": Reason.FROM_CLOSED})


@case((folder.Folder.in_snapshot, "await self._was_reached(found, snapshot)", "True"))
async def test_a_folder_from_a_closed_place_has_no_history_for_others(rig: Rig):
    ann, bob, _ = desks(rig)
    await ann.mkdir("closed", mode=0o700)
    await ann.mkdir("closed/d")
    await take(rig.client, b"good")
    await ann.move("closed/d", "d")
    assert "closed to you then" in await refusal(bob.preview("good", "d"))
    assert changes(await ann.preview("good", "d")) == {}
    await snapshots.set_access(rig.client, root_only=True)
    assert "no snapshot" in await refusal(ann.preview("good", "d"))


@case()
async def test_a_writer_gets_back_neither_ownership_nor_set_id_bits(rig: Rig):
    ann, bob, root = desks(rig)
    await bob.write("given away", b"1", 0o666)
    await root.write("program", b"1", 0o4755)
    await take(rig.client, b"good")
    await root.change("given away", uid=ANN.uid, mode=0o660)
    await bob.write("given away", b"2")
    await root.write("program", b"2")
    await bob.rewind("good")
    found = await ann.find("given away")
    assert (found.uid, found.mode & 0o777, (await ann.contents())["given away"]) == (
        ANN.uid,
        0o660,
        b"1",
    )
    await root.rewind("good")
    assert (await root.find("program")).mode & 0o7777 == 0o755


@case((checks.restrict, "_leave_databases(nodes)", "pass"))
async def test_locked_files_stay_with_their_folders_and_databases(rig: Rig):
    root = Desk(rig.client)
    for path in ("db", "other"):
        await root.write(path, b"1")
    await take(rig.client, b"good")
    await root.mkdir("new")
    for path in ("db", "other", "db-wal", "new/locked", "new/free"):
        await root.write(path, b"2")
    for path in ("db-wal", "new/locked"):
        await root.change(path, flags=IMMUTABLE)
    expected = {"db": Reason.DATABASE, "db-wal": Reason.LOCKED, "new/locked": Reason.LOCKED}
    assert skips(await root.preview("good")) == expected == skips(await root.rewind("good"))
    assert await root.contents() == dict.fromkeys(expected, b"2") | {"new": None, "other": b"1"}


@case((Inquiry.check, "await self._must_have_no_writers(nodes)", "pass"))
async def test_a_writer_refuses_the_rewind_and_a_reader_gets_a_warning(rig: Rig):
    root = Desk(rig.client)
    for path in ("db", "idle"):
        await root.write(path, b"1")
    await take(rig.client, b"good")
    async with rig.cluster.client("server") as other:
        await Desk(other).write("db", b"2")
        writer, _idle = await Desk(other).open("db"), await Desk(other).open("idle")
        await other.open_file(writer.inode, ROOT, write=False)
        await other.commit()
        assert "db is open for writing (server)" in await refusal(root.rewind("good"))
        await writer.close()
        done = await root.rewind("good")
        assert changes(done) == {"db": "contents"}
        [(path, text)] = warnings(done, "running")
        assert (path, text.endswith("restart it (server)")) == ("db", True)


@case()
async def test_a_full_quota_refuses_and_a_tight_one_suffices(rig: Rig):
    root = Desk(rig.client)
    for path in ("image", "removed"):
        await root.write(path, LARGE)
    await take(rig.client, b"good")
    good, each = await root.state(), (await root.find("image")).allocated_bytes
    await root.write("image", NOISE)
    await root.remove("removed")
    bad = await root.state()
    await rig.client.perform(SetQuota(rig.ours, 0, 2 * each - 1, QuotaState.IN_FORCE, ROOT))
    assert "exceed a quota by 1 bytes" in await refusal(root.rewind("good"))
    assert await root.state() == bad
    await rig.client.perform(SetQuota(rig.ours, 0, 2 * each, QuotaState.IN_FORCE, ROOT))
    assert skips(await root.rewind("good")) == {}
    assert await root.state() == good


@case(constants=((rewind, "NAMES_MAX", 2),))
async def test_impossible_rewinds_get_one_line(rig: Rig):
    root, early_ns = Desk(rig.client), rig.client.now_ns()
    assert "restore files from the trash" in await refusal(root.preview(early_ns))
    await take(rig.client, b"good")
    await root.mkdir("a", "b")
    await root.write("file", b"")
    assert "give a time after" in await refusal(root.preview(early_ns))
    assert "no snapshot typo" in await refusal(root.preview("typo"))
    assert "lacks this folder" in await refusal(root.preview("good", "a"))
    assert "only a folder" in await refusal(root.preview("good", "file"))
    assert "dfs audit on" in await refusal(root.preview("good", by=ANN))
    assert "more than 2 names" in await refusal(root.preview("good"))
    assert await outcome(root.preview("good", "/.snapshots/good/ours")) == "EROFS"
    assert len((await snapshots.listed(rig.client)).snapshots) == 1


@case()
async def test_a_folder_that_was_made_anew_gets_what_its_path_had(rig: Rig):
    root = Desk(rig.client)
    await root.mkdir("out")
    await root.write("out/a", b"1")
    await take(rig.client, b"good")
    await root.remove("out/a", "out")
    await root.mkdir("out")
    await root.rewind("good", "out")
    assert await root.contents() == {"out": None, "out/a": b"1"}


@case()
async def test_a_hard_link_outside_of_the_folder_is_not_changed(rig: Rig):
    root = Desk(rig.client)
    await root.mkdir("d")
    await root.write("d/a", b"1")
    await root.link("d/a", "d/b")
    await take(rig.client, b"good")
    await root.write("d/a", b"2")
    await root.link("d/a", "backup")
    await root.rewind("good", "d")
    assert await root.contents() == {"backup": b"2", "d": None, "d/a": b"1", "d/b": b"1"}
    assert await root.inode("d/a") == await root.inode("d/b")


@case()
async def test_a_folder_that_was_moved_out_comes_back_with_its_hard_links(rig: Rig):
    ann, client = Desk(rig.client, ANN), await rig.honest(root_squash=True)
    for path in ("d", "d/stays", "d/stays/deep", "d/leaves"):
        await ann.mkdir(path)
    await ann.write("d/stays/deep/a", b"1")
    await ann.link("d/stays/deep/a", "d/leaves/b")
    await take(rig.client, b"good")
    await ann.move("d/leaves", "outside")
    assert skips(await Desk(client, client.act_for(ANN), top="").rewind("good", "d")) == {}
    assert await ann.inode("d/leaves/b") == await ann.inode("d/stays/deep/a")
    assert changes(await ann.preview("good", "d")) == {}


async def large_hard_links(rig: Rig) -> Desk:
    root = Desk(rig.client)
    await root.write("a", LARGE)
    await root.link("a", "b")
    return root


async def fill_disks(rig: Rig) -> None:
    world = rig.cluster.world
    for disk in map(world.disk, rig.cluster.storing):
        disk.capacity_bytes -= disk.free_bytes()
    await world.clock.sleep(10)


async def snapshot_and_shrink(root: Desk) -> None:
    await take(root.client, b"good")
    await root.change("a", size_bytes=0)
    await root.write("a", b"pay")


@case(logs="full|space")
async def test_hard_links_with_inline_data_get_the_snapshots_chunks_even_on_full_disks(rig: Rig):
    root = await large_hard_links(rig)
    before = await handles(root, "a")
    await snapshot_and_shrink(root)
    await fill_disks(rig)
    await root.rewind("good")
    assert await root.contents() == {"a": LARGE, "b": LARGE}
    assert await handles(root, "a") == before


@case(logs="full|space")
async def test_restoring_one_such_file_needs_no_free_space_either(rig: Rig):
    root = await large_hard_links(rig)
    await snapshot_and_shrink(root)
    await fill_disks(rig)
    files = Files(rig.client.env, rig.client, ROOT)
    frozen = await root.find("/.snapshots/good/ours/a")
    await from_snapshot.restore(files, frozen, rig.ours, b"a", records=None, as_new=None)
    assert await root.contents() == {"a": LARGE, "b": LARGE}


@case()
async def test_such_links_are_rewound_in_an_encrypted_class_under_a_tight_quota(rig: Rig):
    packs = Packs(rig.cluster, rig.client, {})
    packs.put_key("archive")
    secret = await packs.create("secret", key="archive")
    await classes.set_class(rig.client, rig.ours, secret.number, ROOT)
    root = await large_hard_links(rig)
    await packs.apply()
    needed = (await root.find("a")).allocated_bytes
    await snapshot_and_shrink(root)
    await rig.client.perform(SetQuota(rig.ours, 0, needed - 1, QuotaState.IN_FORCE, ROOT))
    assert "exceed a quota" in await refusal(root.rewind("good"))
    assert await root.contents() == {"a": b"pay", "b": b"pay"}
    await rig.client.perform(SetQuota(rig.ours, 0, needed, QuotaState.IN_FORCE, ROOT))
    await root.rewind("good")
    assert await root.contents() == {"a": LARGE, "b": LARGE}
    assert changes(await root.preview("good")) == {}


@case()
async def test_a_file_comes_back_encrypted_if_it_was_or_is_and_no_repeat_is_advised(rig: Rig):
    packs, root = Packs(rig.cluster, rig.client, {}), Desk(rig.client)
    packs.put_key("archive")
    secret = (await packs.create("secret", key="archive")).number
    for name in ("was", "is"):
        await root.write(name, LARGE)
    await classes.set_class(rig.client, await root.inode("was"), secret, ROOT)
    await take(rig.client, b"good")
    for name in ("was", "is"):
        await root.save(name, LARGE[::-1])
    await classes.set_class(rig.client, await root.inode("is"), secret, ROOT)
    assert not (await root.rewind("good")).skips
    assert await root.contents() == {"was": LARGE, "is": LARGE}
    assert {(await root.find(name)).storage_class for name in ("was", "is")} == {secret}


@case()
async def test_so_does_a_single_version_and_a_file_that_is_rewritten_in_place(rig: Rig):
    packs, ann = Packs(rig.cluster, rig.client, {}), Desk(rig.client, ANN)
    packs.put_key("archive")
    secret = (await packs.create("secret", key="archive")).number
    await Desk(rig.client, BOB).mkdir("fixed")
    paths = "version", "fixed/file"
    for path in paths:
        await ann.write(path, LARGE)
        await classes.set_class(rig.client, await ann.inode(path), secret, ROOT)
    await take(rig.client, b"good")
    for path in paths:
        await ann.save(path, LARGE[::-1])
    await ann.of(BOB).change("fixed", mode=0o755)
    files, frozen = Files(rig.client.env, rig.client, ANN), "/.snapshots/good/ours/version"
    await from_snapshot.restore(files, await ann.find(frozen), rig.ours, b"version", None, None)
    assert changes(await ann.rewind("good", "fixed")) == {"file": "contents"}
    assert await ann.contents() == {"fixed": None} | dict.fromkeys(paths, LARGE)
    assert [(await ann.find(path)).storage_class for path in paths] == [secret, secret]


@case()
async def test_a_credential_rewinds_such_links_and_a_reader_sees_it(rig: Rig):
    ann, _, root = desks(rig)
    await ann.write("a", LARGE)
    await ann.link("a", "b")
    before = await handles(ann, "a")
    await snapshot_and_shrink(ann)
    assert await root.contents() == {"a": b"pay", "b": b"pay"}
    client = await rig.honest(root_squash=True)
    assert skips(await Desk(client, client.act_for(ANN), top="").rewind("good")) == {}
    assert await root.contents() == {"a": LARGE, "b": LARGE}
    assert await handles(root, "a") == before


@case()
async def test_hard_links_get_back_inline_data_that_a_hole_follows(rig: Rig):
    root = Desk(rig.client)
    await root.write("a", b"head")
    await root.change("a", size_bytes=len(LARGE))
    await root.link("a", "b")
    await snapshot_and_shrink(root)
    await root.rewind("good")
    assert await root.contents() == dict.fromkeys("ab", b"head".ljust(len(LARGE), b"\0"))


@case()
async def test_a_changed_passphrase_stays_and_a_destroyed_key_file_returns(rig: Rig):
    root, name = Desk(rig.client), marks.CONFIG_NAME.decode()
    await root.set_xattr("", marks.MARK, marks.MARK_VALUE)
    await root.write(name, b'{"key": 1}')
    await take(rig.client, b"good")
    await root.save(name, b'{"key": 2}')
    assert skips(await root.rewind("good")) == {name: Reason.KEY_FILE}
    await root.save(name, NOISE[:100])
    await root.rewind("good")
    assert await root.contents() == {name: b'{"key": 1}'}


@case(constants=((diff, "PAGE", 2),))
async def test_a_credential_rewinds_its_volume_and_learns_of_no_other(rig: Rig):
    ann, _, root = desks(rig)
    for path in ("changed", "removed"):
        await ann.write(path, LARGE)
    await root.write("/theirs/secret", b"")
    snapshot, good = await take(rig.client, b"good"), await root.contents()
    await ann.write("changed", NOISE)
    await ann.remove("removed")
    for number in range(5):
        await root.write(f"/theirs/secret-{number}", b"")
    await rig.client.commit()
    client = await rig.honest(root_squash=True)
    bob = Desk(client, client.act_for(BOB), top="")
    pages = sides.differences(client, ListDifferences(rig.ours, BOB, snapshot.number))
    assert "secret" not in repr([page async for page in pages])
    files = (await root.inode("/theirs/secret"), await root.inode("changed"))
    page = await client.cluster_call(ListDifferences(rig.ours, BOB, snapshot.number, files=files))
    assert ([one.name for one in page.differences], page.folders) == ([b"changed"], {})
    pages = []
    for guess in (b"a", b"secret-3", b"z"):
        after = past.Old(DENTRIES, key(rig.theirs) + guess, 0).encode()
        asked = ListDifferences(rig.ours, BOB, snapshot.number, after=after)
        pages.append(await client.cluster_call(asked))
    assert pages == pages[:1] * 3
    foreign = ListDifferences(rig.theirs, BOB, snapshot.number)
    assert await outcome(client.cluster_call(foreign)) == "ENOENT"
    reader = Desk(await rig.honest(read_only=True), top="")
    assert await outcome(reader.rewind("good")) == "EROFS"
    assert skips(await bob.rewind("good")) == {"changed": Remainder.MTIME}
    assert await root.contents() == good
    assert (await root.find("changed")).uid == ANN.uid
    assert changes(await bob.preview("good")) == {}


@of_shards.case(logs=of_shards.AWAY)
async def test_a_volume_is_rewound_while_another_shard_is_away(rig):
    root = Desk(rig.client, top="/v/1")
    await root.write("a", b"1")
    await take(rig.client, b"good")
    await root.write("a", b"2")
    await root.move("/v/1", "/v/renamed")
    assert changes(await root.preview("good", "/v")) == {
        "renamed": "rename",
        "renamed/a": "contents",
    }
    await root.move("/v/renamed", "/v/1")
    await rig.client.commit()
    sim_shards.stop(rig.shards[2])
    await root.rewind("good")
    assert await root.contents() == {"a": b"1"}
    await sim_shards.start_again(rig.shards[2])


@of_shards.case()
async def test_undoing_a_rewind_ignores_a_volumes_own_rewind_of_the_same_minute(rig):
    volume, above = Desk(rig.client, top="/v/1"), Desk(rig.client, top="/v")
    await volume.write("a", b"good")
    await take(rig.client, b"good")
    await volume.write("a", b"first")
    await volume.rewind("good")
    await volume.write("a", b"second")
    summary = await above.rewind("good")
    await above.rewind(summary.undo_snapshot)
    assert await volume.contents() == {"a": b"second"}


@of_shards.case()
async def test_a_rewind_is_refused_if_another_shard_has_the_name_of_its_snapshot(rig):
    volume, above = Desk(rig.client, top="/v/1"), Desk(rig.client, top="/v")
    await volume.write("a", b"good")
    await take(rig.client, b"good")
    await volume.write("a", b"first")
    earlier = (await above.rewind("good")).undo_snapshot
    await take(await rig.client.client_of(await volume.inode("a")), f"{earlier}-2".encode())
    await volume.write("a", b"second")
    with pytest.raises(folder.RefusedError, match="nothing was rewound: try again"):
        await above.rewind("good")
    await above.rewind((await above.rewind("good")).undo_snapshot)
    assert await volume.contents() == {"a": b"second"}
