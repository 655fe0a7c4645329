"""A scene for each rule of `master.erasure`, and the mutants that it has to notice."""

import errno
import json
from collections.abc import Callable

import pytest
import trio

from dfs.client import classes
from dfs.client.disk_cache.updater import Updater
from dfs.errors import Failure, ignoring
from dfs.files.documents import Documents
from dfs.messages.common import ROOT
from dfs.messages.erasure import LISTED_MAX, Outcome, Place, Reason
from dfs.messages.feed import Changed, GetChanges
from dfs.messages.identities import AssignIdentity, ExpectCopyMove
from dfs.messages.names import GetNames
from dfs.messages.operations import Keep, MakeDirectory, SetXattr
from dfs.messages.search import SearchReport
from dfs.rules.namespace import flags
from master.erasure import (
    cleaning,
    copies,
    documents,
    history,
    own_files,
    removal,
    saved_over,
    selection,
)
from master.leases.table import LeaseTable
from master.state.erasure import history as stored_history
from master.state.erasure import present
from tests.erasure.rig import Site, marked
from tests.mirror.sites import files_of
from tests.simulation.taps import Taps
from tests.support import sim_disk_cache
from tests.support.scenarios import content
from tests.support.sim_recovery import make_dump

SECRET = b"s3cret"
YEAR_NS = 365 * 86_400 * 10**9


def kept(report) -> dict[bytes, Reason]:
    return {one.path: one.reason for one in report.kept}


async def lock(s: Site, path: bytes, **fields: object) -> None:
    record = json.dumps({"lock": fields}).encode()
    await s.client.perform(SetXattr(await s.inode(path), b"trusted.s3", record, 0, ROOT))


async def refusal(s: Site, path: bytes) -> str:
    before = await s.trees()
    with pytest.raises(Failure) as caught:
        await s.begin(path)
    await s.clock.sleep(3)
    assert await s.trees() == before
    return caught.value.message


async def x1_only_last_names_count(s: Site) -> None:
    await s.mkdir(b"/cases", b"/cases/17", b"/inbox", b"/keep")
    for name in (b"moved", b"linked", b"moved-then-removed", b"removed"):
        await s.write(b"/cases/17/" + name)
    await s.write(b"/inbox/" + SECRET, SECRET)
    await s.snapshot(b"one")
    await s.move(b"/inbox/" + SECRET, b"/cases/17/arrived")
    await s.move(b"/cases/17/moved", b"/keep/moved")
    await s.link(b"/cases/17/linked", b"/keep/linked")
    await s.move(b"/cases/17/moved-then-removed", b"/keep/removed")
    await s.remove(b"/keep/removed", to_trash=True)
    await s.remove(b"/cases/17/removed")
    plan = await s.plan(b"/cases/17")
    assert plan.earlier_paths == (b"/inbox/" + SECRET,)
    report = await s.erase(b"/cases/17")
    others = dict.fromkeys((b"/keep/moved", b"/keep/linked", b"/keep/removed"), Reason.ELSEWHERE)
    assert kept(plan) == others
    assert kept(report) == others | {b"/cases/17": Reason.DIRECTORY}
    assert await s.paths() == {b"/cases", b"/inbox", b"/keep", b"/keep/moved", b"/keep/linked"}
    stay = {b"/cases/17/" + name for name in (b"moved", b"linked", b"moved-then-removed")}
    assert await s.paths(b"one") == {b"/cases", b"/cases/17", b"/inbox", b"/keep", *stay}
    assert not s.found(SECRET)


async def x1_a_version_goes_even_if_a_save_removed_it_as_a_backup(s: Site) -> None:
    saved = {b"/word": b"/~WRL0002.tmp", b"/idea": b"/idea___jb_old___"}
    moved = {b"/a": b"/other.bak", b"/b": b"/ordinary", b"/c": b"/d/c~", b"/vacated": b"/~x"}
    await s.mkdir(b"/d")
    for path in saved | moved:
        await s.write(path, SECRET if path in saved else b"stays")
    await s.snapshot(b"one")
    for path, backup in (saved | moved).items():
        await s.move(path, backup)
        if path != b"/vacated":
            await s.write(path, b"new")
        await s.remove(backup, to_trash=True)
    report = await s.erase(*saved, *moved)
    assert kept(report) == dict.fromkeys(moved.values(), Reason.ELSEWHERE)
    assert await s.paths(b"one") == {b"/d", *moved}
    assert not s.found(SECRET)


async def x1_a_backup_that_somebody_has_kept_stays_with_its_versions(s: Site) -> None:
    for path in (b"/kept", b"/late"):
        await s.write(path, b"first")
    await s.snapshot(b"one")
    await s.write(b"/kept.tmp", b"second")
    await s.move(b"/kept.tmp", b"/kept", Keep.ALONE)
    for path in (b"/kept", b"/late"):
        await s.move(path, path + b".bak")
        await s.write(path, b"new")
    await s.client.commit()
    s.clock.jump_all_wall_clocks(2 * 3600)
    await s.clock.sleep(5)
    await s.remove(b"/late.bak", to_trash=True)
    await s.erase(b"/kept", b"/late")
    assert await s.paths(b"one") == {b"/kept", b"/late"}
    assert await s.read(b"/kept.bak") == b"second"


async def x10_a_version_that_only_has_a_backups_name_is_reported(s: Site) -> None:
    backups = b"/~WRL0002.tmp", b"/5A1C93F0.tmp", b"/report.docx___jb_old___"
    await s.mkdir(b"/d")
    for other in (b"/ordinary", b"/other.docx.tmp", b"/other.bak", b"/d/~WRL0003.tmp"):
        await s.write(other, b"stays")
        await s.remove(other, to_trash=True)
    await s.write(b"/report.docx", SECRET)
    for backup in backups:
        await s.move(b"/report.docx", backup)
        await s.write(b"/report.docx", SECRET + backup)
        await s.remove(backup, to_trash=True)
    assert kept(await s.erase(b"/report.docx")) == dict.fromkeys(backups, Reason.VERSION)
    assert not kept(await s.erase(*backups))
    assert not s.found(SECRET)


async def x10_many_backups_do_not_hide_a_copy(s: Site) -> None:
    for number in range(LISTED_MAX):
        await s.write(b"/~WRL%04d.tmp" % number, b"stays")
        await s.remove(b"/~WRL%04d.tmp" % number, to_trash=True)
    await s.write(b"/report.docx")
    await s.snapshot(b"one")
    await s.move(b"/report.docx", b"/moved.docx")
    report = await s.erase(b"/report.docx")
    assert (report.kept[0].path, report.kept_count) == (b"/moved.docx", LISTED_MAX + 1)


async def x1_a_renamed_ancestor_takes_its_tree_along(s: Site) -> None:
    await s.mkdir(b"/cases", b"/cases/17")
    await s.write(b"/cases/17/old")
    await s.snapshot(b"one")
    await s.move(b"/cases", b"/archive")
    await s.mkdir(b"/new", b"/new/17")
    await s.write(b"/new/17/" + SECRET)
    await s.snapshot(b"two")
    await s.move(b"/new", b"/cases")
    report = await s.erase(b"/cases/17")
    assert kept(report) == {b"/archive/17": Reason.ELSEWHERE}
    assert b"/cases/17/old" in await s.paths(b"one")
    assert await s.paths(b"two") == {b"/archive", b"/archive/17", b"/archive/17/old", b"/new"}
    assert not s.found(SECRET)


async def x2_a_new_leader_knows_what_was_removed(s: Site) -> None:
    await s.mkdir(b"/case")
    await s.write(b"/" + SECRET)
    await s.snapshot(b"one")
    await s.move(b"/" + SECRET, b"/case/file")

    async def remove_and_die(original, stage, found):
        await original(stage, found)
        s.world.crash_at_step("master-1", 1)

    with Taps() as taps:
        taps.around(removal.Removal, "_remove_names", remove_and_die)
        await s.begin(b"/case")
        await s.until(lambda: not s.world.is_alive("master-1"))
    s.world.restart("master-1")
    await s.finish()
    assert await s.paths(b"one") == set()


async def x3_a_directory_that_is_moved_out_meanwhile_keeps_its_files(s: Site) -> None:
    await s.mkdir(b"/case", b"/case/sub")
    await s.write(b"/case/sub/file", b"precious")
    await s.snapshot(b"one")
    may_go_on, has_planned = trio.Event(), trio.Event()

    async def wait(original, stage, found):
        has_planned.set()
        await may_go_on.wait()
        await original(stage, found)

    with Taps() as taps:
        taps.around(removal.Removal, "_remove_names", wait)
        await s.begin(b"/case")
        await has_planned.wait()
        await s.move(b"/case/sub", b"/saved")
        await s.write(b"/case/late")
        await s.client.commit()
        may_go_on.set()
        report = await s.finish()
    assert await s.paths() == {b"/saved", b"/saved/file"}
    assert await s.read(b"/.snapshots/one/case/sub/file") == b"precious"
    assert kept(report).keys() == {b"/case", b"/saved", b"/saved/file"}


async def x4_locks_refuse_an_erasure(s: Site) -> None:
    await s.mkdir(b"/case")
    await s.write(b"/case/other")
    await s.write(b"/case/file")
    await lock(s, b"/case/file", hold=True)
    await s.snapshot(b"held")
    assert "/case/file is under a legal hold" in await refusal(s, b"/case")
    await lock(s, b"/case/file")
    await s.change(b"/case/file", flags=flags.IMMUTABLE)
    assert "is immutable" in await refusal(s, b"/case")
    await s.change(b"/case/file", flags=0)
    await s.change(b"/case", flags=flags.APPEND)
    assert "/case is append-only" in await refusal(s, b"/case/other")
    await s.change(b"/case", flags=0)
    await lock(s, b"/case/other", mode="COMPLIANCE", until_ns=s.client.now_ns() + YEAR_NS)
    await s.snapshot(b"retained")
    await s.remove(b"/case/other")
    await s.client.commit()
    await s.cluster.until_clean()
    assert "/case/other has an object lock until" in await refusal(s, b"/case")
    assert (await s.erase(b"/case/file")).is_complete
    assert await s.paths(b"held") == {b"/case", b"/case/other"}


async def x5_records_go_unless_their_file_lives_on(s: Site) -> None:
    await s.mkdir(b"/case")
    folder, env = await s.inode(b"/case"), s.client.shared.env
    shares, heads = (Documents(env, s.client, dict, name) for name in ("shares", "edits"))
    for name in (b"erased", b"moved"):
        inode = await s.write(b"/case/" + name)
        identity = (await s.client.cluster_call(AssignIdentity(inode, folder))).number
        about = {"inode": inode, "folder": folder, "identity": identity}
        text = SECRET.decode() if name == b"erased" else ""
        await shares.add(name.decode(), about | {"message": text})
        await heads.add(name.decode(), about | {"id": name.decode(), "text": text})
    await Documents(env, s.client, dict, "edit-logs/erased").add("1", {"text": SECRET.decode()})
    await s.snapshot(b"one")
    await s.move(b"/case/moved", b"/moved")

    async def check(original, stage, found):
        assert await heads.names() == ["moved"], "an editor would save a conflict copy"
        await original(stage, found)

    with Taps() as taps:
        taps.around(removal.Removal, "_remove_names", check)
        await s.erase(b"/case")
    assert await shares.names() == ["moved"]
    assert b"/.dfs-s3/shares/moved" in await s.paths(b"one")
    assert not s.found(SECRET)


async def x6_a_name_is_absent_between_other_files(s: Site) -> None:
    await s.mkdir(b"/case", b"/inbox")
    await s.write(b"/inbox/scan", b"first")
    await s.snapshot(b"one")
    await s.remove(b"/inbox/scan")
    await s.mkdir(b"/inbox/scan")
    await s.snapshot(b"two")
    await s.snapshot(b"three")
    await s.move(b"/inbox/scan", b"/case/scan")
    await s.write(b"/inbox/scan", b"third")
    await s.snapshot(b"four")
    await s.drop_snapshot(b"three")
    await s.erase(b"/case")
    assert await s.paths(b"two") == {b"/inbox"}
    assert await s.read(b"/.snapshots/one/inbox/scan") == b"first"
    assert await s.read(b"/.snapshots/four/inbox/scan") == b"third"


async def x6_no_key_keeps_a_name(s: Site) -> None:
    await s.snapshot(b"one")
    await s.write(b"/" + SECRET)
    await s.snapshot(b"two")
    await s.remove(b"/" + SECRET)
    await s.drop_snapshot(b"two")
    await s.clock.sleep(12)
    assert (await s.plan(b"/" + SECRET)).missing
    await s.erase(b"/" + SECRET)
    assert not s.found(SECRET)


async def x7_directories_stay_for_a_kept_file(s: Site) -> None:
    await s.mkdir(b"/case", b"/case/a", b"/case/a/b", b"/case/other")
    await s.write(b"/case/a/b/file", b"kept")
    await s.snapshot(b"one")
    await s.move(b"/case/a/b", b"/case/b")
    await s.move(b"/case/a", b"/case/b/a")  # over time, each has been in the other
    await s.snapshot(b"two")
    await s.move(b"/case/b/file", b"/file")
    report = await s.erase(b"/case")
    assert await s.read(b"/.snapshots/one/case/a/b/file") == b"kept"
    assert await s.paths(b"two") == {b"/case", b"/case/b", b"/case/b/a", b"/case/b/file"}
    assert not report.is_complete
    report = await s.erase(b"/file")
    assert (report.is_complete, await s.paths(b"one")) == (True, set())
    assert (report.amount.files, report.amount.directories) == (1, 4)


async def x8_clients_forget_what_they_have_cached(s: Site) -> None:
    await s.mkdir(b"/case")
    await s.write(b"/case/file")
    await s.write(b"/other")
    await s.snapshot(b"one")
    async with s.cluster.client("reader") as reader:
        tops = reader.root_inode, await s.inode(b"/.snapshots/one")
        assert [len(await files_of(reader, top)) for top in tops] == [3, 3]
        await s.erase(b"/case")
        assert [list(await files_of(reader, top)) for top in tops] == [[b"/other"]] * 2
        with pytest.raises(Failure) as caught:
            await reader.lookup(tops[1], b"case")
    assert caught.value.errno == errno.ENOENT


async def x10_files_with_the_same_data_are_reported(s: Site) -> None:
    await s.mkdir(b"/case")
    await s.write(b"/report", b"the version before")
    await s.snapshot(b"one")
    await s.write(b"/report.tmp", b"saved")
    await s.move(b"/report.tmp", b"/report")
    await s.snapshot(b"two")
    await s.move(b"/report", b"/case/report")
    for seed, name in enumerate((b"cloned", b"borrowed", b"equal", b"alone"), 1):
        await s.write(b"/case/" + name, marked(SECRET + name, seed, 400_000))
    await s.write(b"/equal", marked(SECRET + b"equal", 3, 400_000))
    await s.write(b"/unrelated", content(9, 400_000))
    await classes.freeze(s.client)
    await classes.apply(s.client, None)
    await s.clone(b"/case/cloned", b"/clone")
    await s.clone(b"/case/borrowed", b"/overlay")
    await s.write(b"/overlay", b"changed", 300_000)
    report = await s.erase(b"/case")
    sharing = dict.fromkeys((b"/clone", b"/overlay", b"/equal"), Reason.SHARES_DATA)
    assert kept(report) == sharing | {b"/report": Reason.VERSION}
    assert not s.found(SECRET + b"alone")
    assert await s.read(b"/clone") == marked(SECRET + b"cloned", 1, 400_000)
    assert await s.read(b"/equal") == marked(SECRET + b"equal", 3, 400_000)
    for path in sharing:
        await s.remove(path)
    await s.drop_snapshot(b"one")
    await s.cluster.until_clean()
    assert (await s.outcomes())[Place.OTHER_FILES] == Outcome.KEPT
    assert (await s.erase()).is_complete
    assert not s.found(SECRET)


async def x10_originals_of_moves_and_other_spellings_are_reported(s: Site) -> None:
    typed, of_mac = "/M\u00fcller".encode(), "/Mu\u0308ller".encode()
    times_ns = {b"/scan": 1_234_567_891, b"/unpacked": 10**9, b"/unrelated": 10**9}
    await s.mkdir(typed, of_mac)
    for path, mtime_ns in times_ns.items():
        await s.write(path)
        await s.change(path, mtime_ns=mtime_ns)
    await s.snapshot(b"one")
    for old, new in ((b"/scan", b"/renamed"), (b"/unpacked", b"/unpacked")):
        await s.write(typed + new)
        await s.change(typed + new, mtime_ns=times_ns[old])
        await s.remove(old)
    wanted = dict.fromkeys((b"/scan", b"/unpacked", of_mac), Reason.VERSION)
    assert kept(await s.erase(typed)) == wanted


async def x10_the_same_size_and_time_count_only_with_the_same_bytes(s: Site) -> None:
    large, sealed = b"x" * 70_000, b"\0\2"  # which begins each file of an encrypted folder
    await s.mkdir(b"/case", b"/old")
    files = {b"/case/small": b"one", b"/small": b"two", b"/old/small": b"six", b"/trashed": b"ten"}
    files |= {b"/case/large": large + b"1", b"/large": large + b"2", b"/old/large": large + b"1"}
    files |= {b"/case/sealed": sealed + b"one", b"/sealed": sealed + b"two"}
    for path, data in files.items():
        await s.write(path, data)
        await s.change(path, mtime_ns=1_234_567_891)
    await s.remove(b"/trashed", to_trash=True)
    await s.snapshot(b"one")
    await s.remove(b"/old/small")
    await s.write(b"/old/large", b"changed")
    assert kept(await s.erase(b"/case")).keys() == {b"/old/large", b"/sealed"}


async def x11_notes_refusals_and_the_feed_lose_the_names(s: Site) -> None:
    cursor = await s.client.cluster_call(GetChanges(), Changed)
    await s.mkdir(b"/case", b"/case/" + SECRET + b"-dir")
    folder = await s.inode(b"/case")
    await s.write(b"/case/" + SECRET + b"-aged")
    await s.clock.sleep(30)
    await s.move(b"/case/" + SECRET + b"-aged", b"/case/" + SECRET + b"-moved", Keep.ALONE)
    other = await s.write(b"/other")
    await s.client.cluster_call(GetNames(other))
    await s.client.cluster_call(ExpectCopyMove(other, folder, SECRET + b"-copy", 0))
    async with s.cluster.client("idle", sync=True) as idle:
        with ignoring(errno.EEXIST):
            await idle.perform(MakeDirectory(folder, SECRET + b"-dir", 0o755, ROOT))
        await s.erase(b"/case")
        assert not s.found(SECRET)
    with pytest.raises(Failure, match="too old"):
        await s.client.cluster_call(GetChanges(cursor.feed, cursor.number))


async def x12_packs_replicas_and_the_quarantine_are_cleaned(s: Site) -> None:
    await s.mkdir(b"/case")
    await s.write(b"/case/packed", marked(SECRET + b"-packed", 1))
    await s.write(b"/neighbour", content(2, 900_000))
    await classes.freeze(s.client)
    await classes.apply(s.client, None)
    inode = await s.write(b"/case/plain", marked(SECRET + b"-plain", 3))
    [chunk] = (await s.client.chunk_map(inode, 0, 1)).chunks
    quarantine = s.cluster.storing["chunkserver-1"].store.directories[0].quarantine
    quarantine.add_block(chunk.handle, 0, SECRET + b"-damaged", "a test")
    [live] = (await s.client.chunk_map(await s.write(b"/live", content(4, 50_000)), 0, 1)).chunks
    quarantine.add_block(live.handle, 0, b"of another file", "a test")
    assert all(s.found(SECRET + kind) for kind in (b"-packed", b"-plain", b"-damaged"))
    await s.erase(b"/case")
    assert not s.found(SECRET)
    assert quarantine.handles() == [live.handle]
    quarantine.clear()
    assert await s.read(b"/neighbour") == content(2, 900_000)


async def x12_a_chunkserver_that_is_away_is_pending(s: Site) -> None:
    await s.write(b"/file", marked(SECRET))
    s.world.crash("chunkserver-3")
    await s.begin(b"/file")
    await s.finish(but=(Place.CHUNKSERVERS,))
    await s.clock.sleep(10)
    assert "chunkserver 3 is away" in (await s.pending()).get(Place.CHUNKSERVERS, "")
    s.world.restart("chunkserver-3")
    await s.finish()
    assert not s.found(SECRET)


async def x13_disk_caches_are_emptied(s: Site) -> None:
    node = sim_disk_cache.NODE

    async def cache(reader, path: bytes) -> None:
        await Site(s.cluster, reader).read(path)
        await reader.shared.disk_cache.updater.flush()

    for seed, name in enumerate((b"/first", b"/second", b"/other")):
        await s.write(name, marked(name + SECRET, seed))
    await s.snapshot(b"one")
    async with sim_disk_cache.cached(s.cluster) as reader:
        await cache(reader, b"/first")
        assert any(node in path for path in s.found(b"/first" + SECRET, node))
        await s.erase(b"/first")
        assert not s.found(b"/first" + SECRET, node)
        await cache(reader, b"/second")
    await s.erase(b"/second", id="while-away")
    assert s.found(b"/second" + SECRET, node)
    async with sim_disk_cache.cached(s.cluster) as reader:
        await cache(reader, b"/other")
    assert not s.found(b"/second" + SECRET, node)
    async with sim_disk_cache.cached(s.cluster) as reader:
        await cache(reader, b"/other")
        assert reader.shared.disk_cache.meter.hit_bytes, "it is emptied only once"


async def x13_a_client_that_cannot_confirm_is_pending(s: Site) -> None:
    await s.write(b"/file")
    async with s.cluster.client("stubborn") as client:
        await client.known()
        client.shared.sessions.cleaned = int  # as release 0.12 does
        await s.begin(b"/file")
        await s.finish(but=(Place.CACHES,))
        await s.clock.sleep(6)
        assert "stubborn" in (await s.pending()).get(Place.CACHES, "")
    assert (await s.finish()).is_complete


async def x13_a_search_process_has_to_confirm(s: Site) -> None:
    await s.write(b"/file")
    await s.client.cluster_call(SearchReport("index:1", "tantivy"))
    await s.begin(b"/file")
    await s.finish(but=(Place.SEARCH,))
    await s.clock.sleep(12)
    assert "no search process runs" in (await s.pending()).get(Place.SEARCH, "")
    for cleaned, is_pending in ((0, True), (s.client.shared.sessions.cleaning, False)):
        await s.client.cluster_call(SearchReport("index:1", "tantivy", cleaned=cleaned))
        await s.clock.sleep(4)
        assert (Place.SEARCH in await s.pending()) == is_pending


async def x14_masters_lose_their_log_and_dumps(s: Site) -> None:
    await s.write(b"/" + SECRET, SECRET)
    await s.snapshot(b"one")
    await make_dump(s.cluster)
    await s.cluster.leading().raft.create_snapshot()
    places = {path.rpartition("/")[2].partition("-2")[0] for path in s.found(SECRET)}
    assert places >= {"state.mdb", "snapshot.mdb", "asked"}
    await s.erase(b"/" + SECRET)
    assert not s.found(SECRET)
    assert len([path for path in s.files() if path.endswith(".dump")]) == 1


SCENES = {name: scene for name, scene in list(globals().items()) if name[:1] == "x" and "_" in name}

Plant = Callable[[Taps], None]


def _edit(function: Callable[..., object], old: str, new: str) -> Plant:
    return lambda taps: taps.edit(function, old, new)


_Selector, _Eraser = selection._Selector, stored_history.Eraser
MUTANTS: dict[str, tuple[Callable[..., object], Plant]] = {
    "take_what_was_ever_there": (
        x1_only_last_names_count,
        _edit(_Selector._takes, "return is_inside and not", "return not"),
    ),
    "keep_the_backups_of_saves": (
        x1_a_version_goes_even_if_a_save_removed_it_as_a_backup,
        _edit(_Selector._takes, " or was_removed_by_save(self._history, name, names)", ""),
    ),
    "take_the_versions_of_a_kept_backup": (
        x1_a_backup_that_somebody_has_kept_stays_with_its_versions,
        _edit(saved_over._is_step_of_save, "all(one.lost for", "any(one.lost for"),
    ),
    "take_a_backup_that_was_removed_much_later": (
        x1_a_backup_that_somebody_has_kept_stays_with_its_versions,
        _edit(saved_over._got_new_file, "-saves.NEW_NS <= ", ""),
    ),
    "hide_the_backups_of_saves": (
        x10_a_version_that_only_has_a_backups_name_is_reported,
        _edit(saved_over._is_removed_file, "S_ISREG", "S_ISDIR"),
    ),
    "ignore_other_links": (
        x1_only_last_names_count,
        _edit(_Selector._takes, "== row.nlink", "> 0"),
    ),
    "follow_an_ancestor_that_has_left": (
        x1_a_renamed_ancestor_takes_its_tree_along,
        _edit(_Selector._ends_at, "return name.is_present", "return True"),
    ),
    "store_no_present_inodes": (
        x2_a_new_leader_knows_what_was_removed,
        _edit(removal.Removal._select, "is_stored(one)", "past.is_named(tables, one)"),
    ),
    "remove_from_a_moved_directory": (
        x3_a_directory_that_is_moved_out_meanwhile_keeps_its_files,
        _edit(present.is_within, "return directory == top", "return True"),
    ),
    "ignore_holds": (x4_locks_refuse_an_erasure, _edit(selection.lock_on, "present.hold", "False")),
    "ignore_locks_in_snapshots": (
        x4_locks_refuse_an_erasure,
        _edit(selection.lock_on, '"COMPLIANCE"', '"none"'),
    ),
    "match_records_by_their_old_folder": (
        x5_records_go_unless_their_file_lives_on,
        _edit(documents.Finder._is_taken, "past.is_named(self._tables, file)", "False"),
    ),
    "keep_superseded_records": (
        x5_records_go_unless_their_file_lives_on,
        _edit(removal.Removal._finish, "self._history, tops)", "self._history, [])"),
    ),
    "delete_old_names": (
        x6_a_name_is_absent_between_other_files,
        lambda taps: taps.replace(_Eraser, "_mark_absent", _Eraser._drop_anywhere),
    ),
    "leave_the_counts": (
        x6_a_name_is_absent_between_other_files,
        _edit(_Eraser.erase_name, "if not is_going:", "if False:"),
    ),
    "keep_absent_keys": (
        x6_no_key_keeps_a_name,
        _edit(history.HistoryErasure._names, "elif is_only_a_key or", "elif"),
    ),
    "erase_the_directories_of_kept_files": (
        x7_directories_stay_for_a_kept_file,
        _edit(history.HistoryErasure._shells, "found += parents[directory]", "pass"),
    ),
    "recall_no_snapshots": (
        x8_clients_forget_what_they_have_cached,
        _edit(LeaseTable.in_snapshots, "in self._holders", "in ()"),
    ),
    "overlook_bases": (
        x10_files_with_the_same_data_are_reported,
        _edit(copies._uses, "in chunk.bases", "in ()"),
    ),
    "overlook_segments": (
        x10_files_with_the_same_data_are_reported,
        _edit(copies._sharing_items, "items & own", "False"),
    ),
    "keep_notes": (
        x11_notes_refusals_and_the_feed_lose_the_names,
        _edit(present.drop_traces, "in command.notes", "in ()"),
    ),
    "keep_refusals": (
        x11_notes_refusals_and_the_feed_lose_the_names,
        _edit(present.drop_traces, "in command.answers", "in ()"),
    ),
    "keep_the_feed": (
        x11_notes_refusals_and_the_feed_lose_the_names,
        _edit(cleaning.Cleaner._prune_feed, "batches(gone)", "batches([])"),
    ),
    "compact_nothing": (
        x12_packs_replicas_and_the_quarantine_are_cleaned,
        _edit(cleaning.Cleaner._compact_packs, "running = packs", "return ''; running = packs"),
    ),
    "skip_a_server_that_is_away": (
        x12_a_chunkserver_that_is_away_is_pending,
        _edit(cleaning.Cleaner._clean_chunkservers, "_first(waits)", "_first(waits[:2])"),
    ),
    "keep_the_quarantine": (
        x12_packs_replicas_and_the_quarantine_are_cleaned,
        _edit(cleaning.Cleaner._clean_chunkserver, "remains.quarantined", "()"),
    ),
    "empty_no_cache": (
        x13_disk_caches_are_emptied,
        _edit(Updater._empty_for, "writing.empty(cache, config.cache_dir_bytes)", "pass"),
    ),
    "trust_silent_clients": (
        x13_a_client_that_cannot_confirm_is_pending,
        _edit(cleaning.Cleaner._await_clients, "_first(waits)", "''"),
    ),
    "trust_any_index": (
        x13_a_search_process_has_to_confirm,
        _edit(cleaning.Cleaner._await_search, "one.cleaned != self.number", "False"),
    ),
    "keep_the_log": (
        x14_masters_lose_their_log_and_dumps,
        _edit(own_files.OwnFiles._clean, "trim_through(applied)", "trim_through(0)"),
    ),
    "keep_the_dumps": (
        x14_masters_lose_their_log_and_dumps,
        _edit(own_files.OwnFiles._clean, "await self._dumps.replace_all()", "pass"),
    ),
}
