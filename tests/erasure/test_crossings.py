"""Erasure beside other features."""

import functools

import msgspec
import pytest
import trio

from dfs.admin.health.service_health import of_erasures
from dfs.client import erasure, snapshots
from dfs.client.trash import TrashCan
from dfs.errors import Failure
from dfs.messages.cluster import GetClusterStatus
from dfs.messages.common import ROOT
from dfs.messages.credentials import Role
from dfs.messages.erasure import GetErasure, Outcome, Person, Place, PlanErasure, Reason
from dfs.messages.operations import MakeSymlink, QuotaState, SetQuota, SetXattr
from dfs.rules.namespace.flags import IMMUTABLE
from dfs.rules.namespace.records import key
from dfs.rules.namespace.tables import INODES
from master.erasure import removal, selection, service
from master.state import trash
from master.state.erasure import records
from master.state.files import name_index
from master.state.quotas import quota_use
from tests.erasure.rig import LARGE, Site, marked, play
from tests.simulation.taps import Taps
from tests.support import audit_trail, sim_bucket, sim_credentials
from tests.support.sim_packs import Packs

SECRET = b"s3cret"


def scene(test=None, **options):
    """Make a test of an async function that gets a `Site`."""
    if test is None:
        return functools.partial(scene, **options)

    def run(tmp_path, expected_logs):
        expected_logs("")
        play(tmp_path, test, **{"chunkservers": 1} | options)

    run.__name__ = test.__name__
    return run


async def refused(work) -> Failure:
    with pytest.raises(Failure) as caught:
        await work
    return caught.value


@scene
async def test_a_dry_run_names_the_hard_link_that_stays(s: Site):
    await s.mkdir(b"/a", b"/case", b"/z")
    for name in (b"a", b"z"):
        await s.write(b"/case/" + name)
        await s.link(b"/case/" + name, b"/%b/link" % name)
    staying = {b"/a/link", b"/z/link"}
    assert not name_index.is_whole(s.tables)
    assert {one.path for one in (await s.plan(b"/case")).kept} == staying
    await audit_trail.turn_on(s.client)
    await s.until(lambda: name_index.is_whole(s.tables))
    assert {one.path for one in (await s.plan(b"/case")).kept} == staying


@scene
async def test_impossible_requests_change_nothing(s: Site):
    await s.mkdir(b"/case")
    await s.write(b"/case/file")
    await s.client.perform(MakeSymlink(s.client.root_inode, b"link", b"case", ROOT))
    before = await s.trees()
    for path, text in (
        (b"/", "the root cannot be erased"),
        (b"//", "the root cannot be erased"),
        (b"/case/..", "without . and .."),
        (b"case", "the whole path"),
        (b"/.snapshots/one/case", "without the snapshot"),
        (b"/.dfs-s3/audit", "belongs to the gateways"),
        (b"/link/file", "/link is a symbolic link"),
        (b"/" + b"x" * 256, "too long"),
    ):
        assert text in (await refused(s.begin(path))).message
    assert "cannot name an erasure" in (await refused(s.begin(b"/case", id="a/b"))).message
    assert "root cannot" in (await refused(s.begin(person=Person(0)))).message
    assert "no erasure case" in (await refused(s.report())).message
    with Taps() as taps:
        taps.replace(service, "Scope", functools.partial(selection.Scope, names_max=0))
        assert "erase some subdirectories first" in (await refused(s.begin(b"/case"))).message
    assert (await s.plan(b"/case")).amount.files == 1
    assert await s.trees() == before
    await s.erase(b"/link")
    assert await s.paths() == {b"/case", b"/case/file"}


@scene
async def test_an_open_file_is_pending_until_it_is_closed(s: Site):
    inode = await s.write(b"/file", marked(SECRET))
    other = await s.write(b"/other")
    await s.snapshot(b"one")
    files = [await s.client.open_file(one, ROOT, write=True) for one in (inode, other)]
    await s.remove(b"/other")
    await s.begin(b"/file")
    await s.clock.sleep(10)
    assert await s.paths(b"one") == {b"/other"}
    assert f"inode {inode} is still open" in (await s.pending())[Place.OPEN_FILES]
    await files[0].write(200_000, SECRET)
    await files[0].sync()
    await s.snapshot(b"two")
    await files[0].close()
    assert (await s.finish()).is_complete
    assert (await s.outcomes())[Place.UNTRACEABLE] == Outcome.OUT_OF_REACH
    assert not s.found(SECRET)
    await files[1].close()


@scene
async def test_a_removed_tree_comes_back_without_its_erased_part(s: Site):
    await s.mkdir(b"/tree", b"/tree/" + SECRET, b"/tree/other")
    paths = [b"/tree/" + SECRET + b"/file", b"/tree/other/file"]
    for path in paths:
        await s.write(path, path)
    await s.clock.sleep(30)
    await s.change(paths[0], size_bytes=0)
    for path in (*paths, b"/tree/" + SECRET, b"/tree/other", b"/tree"):
        await s.remove(path)
    assert (await s.plan(b"/tree/" + SECRET)).trash_names == 3
    await s.erase(b"/tree/" + SECRET)
    can = TrashCan(s.client, ROOT)
    await can.bring_back((await can.versions(b"/tree"))[0])
    assert await s.paths() == {b"/tree", b"/tree/other", b"/tree/other/file"}
    assert not s.found(SECRET)


@scene
async def test_quotas_get_their_space_back(s: Site):
    for path in (b"/team", b"/team/case"):
        await s.mkdir(path)
        await s.client.perform(
            SetQuota(await s.inode(path), 100, 1 << 30, QuotaState.IN_FORCE, ROOT)
        )
    team, case = await s.inode(b"/team"), await s.inode(b"/team/case")
    await s.write(b"/team/case/file", marked(SECRET))
    await s.snapshot(b"one")
    await s.erase(b"/team/case")
    quota = quota_use.find(s.tables, team)
    assert (quota.files_used, quota.bytes_used, quota_use.find(s.tables, case)) == (1, 0, None)


@scene
async def test_a_volume_loses_a_file_with_its_trash_clones_and_retained_bytes(s: Site):
    async def retained_bytes() -> int:
        counted = await s.cluster.leadership().usage.retention.count()
        return sum(one.total_bytes for one in counted.values())

    volume = await sim_credentials.make_volume(s.client, b"volume")
    await sim_credentials.make_credential(s.cluster, s.client, "tenant", volume)
    await sim_credentials.make_credential(s.cluster, s.client, "operator", role=Role.OPERATOR)
    assert "/volume is a volume" in (await refused(s.begin(b"/volume"))).message
    async with sim_credentials.limited_client(s.cluster, "operator") as operator:
        await refused(operator.cluster_call(PlanErasure((b"/volume/file",))))
    async with sim_credentials.limited_client(s.cluster, "tenant") as client:
        tenant, can = Site(s.cluster, client), TrashCan(client, ROOT)
        await tenant.write(b"/file", marked(SECRET))
        await s.snapshot(b"one")
        await tenant.remove(b"/file", to_trash=True)
        await can.bring_back((await can.versions(b"/file"))[0])
        file = await client.open_file(await tenant.inode(b"/file"), ROOT, write=True)
        await tenant.remove(b"/file", to_trash=True)
        await client.commit()
        await s.until(lambda: not trash.leads_to(s.tables, file.inode))
        await refused(client.cluster_call(GetErasure("case")))
        assert await retained_bytes()
        await s.begin(b"/volume/file")
        await s.clock.sleep(10)
        assert "still open" in (await s.pending())[Place.OPEN_FILES]
        await file.close()
        assert (await s.finish()).is_complete
        assert (await can.versions(b"/file"), s.found(SECRET)) == ([], [])
    assert await retained_bytes() == 0


@scene
async def test_the_audit_trail_has_the_erasure_without_its_names(s: Site):
    await s.mkdir(b"/" + SECRET)
    await s.write(b"/" + SECRET + b"/file")
    await audit_trail.turn_on(s.client)
    report = await s.erase(b"/" + SECRET)
    [record] = await audit_trail.records(s.client)
    assert (record.action, record.path, record.detail) == ("erase", "", "case: 1 file")
    assert (report.is_complete, (await s.outcomes())[Place.AUDIT]) == (True, Outcome.KEPT)
    assert not s.found(SECRET)


@scene
async def test_only_snapshots_that_have_changed_say_so(s: Site):
    await s.snapshot(b"before")
    await s.write(b"/file")
    await s.snapshot(b"with")
    await s.remove(b"/file")
    await s.snapshot(b"after")
    assert (await s.plan(b"/file")).snapshots == 1
    await s.erase(b"/file")
    listed = (await snapshots.listed(s.client)).snapshots
    assert [one.name for one in listed if one.erased_ns] == [b"with"]


@scene
async def test_the_cleaning_waits_for_its_time_and_then_serves_all(s: Site):
    for name in ("first", "second"):
        await s.write(b"/" + name.encode(), SECRET)
        await s.begin(b"/" + name.encode(), id=name, now=False)
    await s.clock.sleep(8)
    report, status = await s.report("first"), await s.client.cluster_call(GetClusterStatus())
    assert report.cleaning_ns == report.begun_ns + 7 * 86_400 * 10**9
    assert (status.erasures.pending, status.erasures.late, bool(s.found(SECRET))) == (2, 0, True)
    assert [one.code for one in of_erasures(status.erasures)] == ["ERASURE_PENDING"]
    with Taps() as taps:
        taps.replace(service, "LATE_S", -7 * 86_400)
        [late] = of_erasures((await s.client.cluster_call(GetClusterStatus())).erasures)
    assert (late.code, "first, the feed" in late.text) == ("ERASURE_LATE", True)
    await erasure.report(s.client, "second", hurries=True)
    await s.finish("first")
    await s.until(lambda: not list(records.listed(s.tables)))
    assert [one.id async for one in erasure.reports(s.client)] == ["first", "second"]
    assert ((await s.client.cluster_call(GetClusterStatus())).erasures, s.found(SECRET)) == (
        None,
        [],
    )


@scene
async def test_a_damaged_row_gets_one_line_and_ends_no_master(s: Site):
    at = key(await s.write(b"/file"))
    await s.client.commit()
    row = s.tables.get(INODES, at)
    s.tables.put(INODES, at, row[:3])
    assert "see `dfs fsck`" in (await refused(s.begin(b"/file"))).message
    s.tables.put(INODES, at, row)


@scene
async def test_a_file_that_is_made_at_the_path_much_later_stays(s: Site):
    await s.write(b"/file")
    with Taps() as taps:
        taps.replace(removal, "NEW_NS", -10 * 10**9)
        [kept] = (await s.erase(b"/file")).kept
    assert (kept.path, kept.reason, await s.paths()) == (b"/file", Reason.STAYED, {b"/file"})


@scene(masters=3)
async def test_a_master_that_is_away_is_pending_and_others_serve_meanwhile(s: Site):
    await s.write(b"/" + SECRET, SECRET)
    await s.cluster.until_agreed()
    away = next(f"master-{n}" for n in s.cluster.masters if f"master-{n}" != s.cluster.leader())
    s.world.crash(away, power_loss=False)
    s.world.env(s.cluster.leader()).disk.write_file("/data/state.mdb.replaced-1", b"old")
    written = []

    async def write() -> None:
        while True:
            await s.write(path := b"/file-%d" % len(written))
            written.append(path)
            await s.clock.sleep(0.1)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(write)
        await s.begin(b"/" + SECRET)
        await s.finish(but=(Place.MASTERS,))
        await s.clock.sleep(8)
        assert f"master {away[-1]} does not answer" in (await s.pending())[Place.MASTERS]
        assert {path.partition(":")[0] for path in s.found(SECRET)} == {away}
        s.world.restart(away)
        report = await s.finish()
        nursery.cancel_scope.cancel()
    assert not s.found(SECRET)
    [masters] = [one for one in report.places if one.place == Place.MASTERS]
    assert (masters.outcome, "state.mdb.replaced-1" in masters.text) == (Outcome.KEPT, True)
    for master in s.cluster.masters:
        s.world.crash(f"master-{master}")
        s.world.restart(f"master-{master}")
    await s.clock.sleep(1)
    assert await s.paths() >= set(written)


@scene
async def test_a_bucket_that_refuses_deletions_is_pending(s: Site):
    packs = Packs(s.cluster, s.client, {})
    outside = await packs.put_bucket("far")
    packs.put_key("vault")
    await packs.set_class((await packs.create("far", bucket="far", key="vault")).number)
    await s.write(b"/file", marked(SECRET))
    await s.write(b"/other", marked(b"other", 2))
    await packs.apply()
    [old] = [name for name, body in outside.objects.items() if len(body) > 2 * LARGE]
    outside.fault = sim_bucket.denying(lambda request: request.method == "DELETE")
    await s.begin(b"/file")
    await s.finish(but=(Place.PACKS, Place.CHUNKSERVERS))
    await s.clock.sleep(20)
    assert "cannot be deleted" in (await s.pending())[Place.PACKS]
    assert old in outside.objects
    outside.fault = None
    await s.finish()
    assert sum(map(len, outside.objects.values())) < 2 * LARGE
    assert await s.read(b"/other") == marked(b"other", 2)


def test_webdavs_note_in_an_immutable_folder_goes(tmp_path):
    async def scenario(s: Site) -> None:
        await s.mkdir(b"/inbox")
        note = msgspec.json.encode([[1000, SECRET, await s.write(b"/file"), 0, None]])
        inbox = await s.inode(b"/inbox")
        await s.client.perform(SetXattr(inbox, removal.VACATED, note, 0, ROOT))
        await s.change(b"/inbox", flags=IMMUTABLE)
        await s.snapshot(b"one")
        await s.begin(b"/file")
        await s.finish()
        assert not s.found(note)
        assert not await s.client.list_xattrs(inbox, ROOT)
        assert (await s.client.attributes(inbox)).flags & IMMUTABLE

    play(tmp_path, scenario)
