"""The leader raises an alert for what ransomware does, and for no ordinary work."""

import gzip

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from dfs.admin.alerts import of_all_shards, remedy, rewind_command
from dfs.admin.health.service_health import of_alerts
from dfs.client.alerts import dismiss, open_alerts
from dfs.layout import ROOT_INODE
from dfs.messages.alerts import Alert
from dfs.messages.cluster import GetClusterStatus
from dfs.messages.common import ROOT, Credentials
from dfs.messages.credentials import Role
from dfs.messages.operations import Keep, Rename, SetAttributes, SetXattr, Unlink
from dfs.messages.snapshots import ON_ALERT
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.records import key
from dfs.rules.namespace.rights import S3_RECORD
from master.history.mass_changes import service
from master.history.snapshots import service as snapshot_service
from master.state import snapshots
from master.state.activity import alerts as activity_alerts
from master.state.commands import RaiseLevel
from master.state.old_levels import ALERT_SCOPES, REWIND
from master.tables import SETTINGS
from tests.gateway.s3.inside import BUCKET, USERS, Inside, play_inside
from tests.master.history.expiring import before_rewind, eventually, first_alert, listed, next_hour
from tests.master.state.machine_driver import Driver
from tests.shards import rig as sharded
from tests.support.scenarios import content
from tests.support.sim_credentials import limited_client, make_credential
from tests.support.sim_snapshots import SLOW, take
from tests.volumes.rig import Rig, case, mkdir, outcome, play, put

FILES, ANN, BOB = 6, Credentials(1001, 1001), Credentials(1002, 1002)
TEXT, NOISE = b"an offer\n" * 3000, content(3, 27_000)
RAISED = "mass change of"


@pytest.fixture(autouse=True)
def few_files_are_enough(monkeypatch):
    monkeypatch.setattr(service, "SUSPICIOUS_FILES", FILES)
    monkeypatch.setattr(snapshot_service, "LOOK_S", 1.0)
    monkeypatch.setattr(service, "ROUND_S", 0.5)
    monkeypatch.setattr(service, "SETTLED_S", 0.5)


async def documents(client, top: int, ending: bytes = b".docx") -> list[tuple[int, bytes, int]]:
    """Make small and large files in two folders. Returns directory, name and size of each."""
    folders = [await mkdir(client, top, name) for name in (b"a", b"b")]
    made = [(folders[n % 2], b"%d" % n + ending, len(TEXT) if n % 3 else 90) for n in range(FILES)]
    for folder, name, size in made:
        await put(client, folder, name, TEXT[:size], 0o666)
    return made


async def rename(client, folder, name, _size, ending=b".locked"):
    await client.perform(Rename(folder, name, folder, name + ending, 0, ANN))


async def overwrite(client, folder, name, size, data=NOISE):
    await put(client, folder, name, data[:size], caller=ANN)


async def write_beside(client, folder, name, size, ending=b".id-7.[a@b.cc].x", data=NOISE):
    await overwrite(client, folder, name + ending, size, data)
    await client.perform(Unlink(folder, name, ANN))


async def save_over(client, folder, name, size, record=b"{}"):
    inode = await put(client, folder, HIDDEN + b"-1", NOISE[:size], caller=ANN)
    await client.perform(SetXattr(inode, S3_RECORD, record, 0, ROOT))
    await client.perform(Rename(folder, HIDDEN + b"-1", folder, name, 0, ANN))


async def remove_first(client, folder, name, size):
    await client.perform(Unlink(folder, name, ANN))
    await overwrite(client, folder, name, size)


async def rename_and_save(client, folder, name, size):
    await rename(client, folder, name, size)
    await save_over(client, folder, name + b".locked", size)


async def remove_and_write_beside(client, folder, name, size):
    await client.perform(Unlink(folder, name, ANN))
    await overwrite(client, folder, name + b".locked", size)


async def finish_upload(client, folder, name, _size):
    await client.perform(Rename(folder, name, folder, name.removesuffix(b".partial"), 0, ANN))


async def rename_twice(client, folder, name, size):
    await rename(client, folder, name, size, b".enc")
    await client.perform(Rename(folder, name + b".enc", folder, name + b".locked", 0, ANN))


async def overwrite_and_rename(client, folder, name, size):
    await overwrite(client, folder, name, size)
    await client.perform(Rename(folder, name, folder, name.replace(b"docx", b"x7"), 0, ANN))


async def write_under_another_ending(client, folder, name, size):
    await overwrite(client, folder, name.replace(b"docx", b"enc"), size)
    await client.perform(Unlink(folder, name, ANN))


async def write_under_a_random_name(client, folder, name, size):
    await overwrite(client, folder, name.hex().encode(), size + 16, NOISE * 2)
    await client.perform(Unlink(folder, name, ANN, keep=int(Keep.ALONE)))


async def overwrite_the_end(client, folder, name, size):
    await overwrite(client, folder, name, size, TEXT[: size - 1000] + NOISE if size > 99 else NOISE)


async def truncate(client, folder, name, _size):
    inode = (await client.lookup(folder, name)).inode
    await client.perform(SetAttributes(inode, ANN, size_bytes=0))


async def examined(rig, client, cluster=None) -> list[Alert]:
    """Wait until the leader has judged all changes, and taken the snapshots for them."""
    cluster = cluster or rig.cluster
    await client.commit()
    alerts, tables = cluster.leadership().alerts, cluster.leading().tables
    actors = alerts.suspects.actors.newest_first
    await eventually(
        rig, lambda: not (alerts._is_examining or any(a.has_news for _, a in actors()))
    )
    await eventually(rig, lambda: all(one.taken for one in activity_alerts.listed(tables)))
    return activity_alerts.listed(tables)


@pytest.mark.parametrize(
    "damage",
    [
        rename,
        overwrite,
        write_beside,
        save_over,
        remove_first,
        rename_and_save,
        remove_and_write_beside,
        rename_twice,
        overwrite_and_rename,
        write_under_another_ending,
        write_under_a_random_name,
        overwrite_the_end,
        truncate,
    ],
)
def test_an_alert_names_client_user_folder_and_the_snapshot_before(tmp_path, expected_logs, damage):
    expected_logs(RAISED, required=True)

    async def scenario(rig: Rig):
        first, *others = await documents(rig.client, rig.ours)
        await put(rig.client, rig.theirs, b"own.docx", TEXT, 0o666)
        before = await take(rig.client, b"before")
        async with rig.cluster.client("laptop") as client:
            await overwrite(client, rig.theirs, b"own.docx", 100, TEXT)
            await damage(client, *first)
            await take(rig.client, b"too late")
            assert not await examined(rig, client)
            for file in others:
                await damage(client, *file)
            [alert] = await examined(rig, client)
        assert (alert.client, alert.uid, alert.folder) == ("laptop", ANN.uid, rig.ours)
        assert (alert.files, alert.protected) == (FILES, before.number)
        assert (await listed(rig.client))[-1].occasion == ON_ALERT

    play(tmp_path, scenario, knobs=SLOW)


@case(knobs=SLOW)
async def test_ordinary_work_raises_none(rig: Rig):
    async with rig.cluster.client("laptop") as client:
        for top, ending, work, *more in (
            (b"edited", b".docx", overwrite, TEXT[1:]),
            (b"database", b".ibd", overwrite),
            (b"rotated", b".log", rename, b".2027-01-01"),
            (b"compressed", b".csv", write_beside, b".1.gz", gzip.compress(NOISE)),
            (b"converted", b".wav", write_beside, b".mp3", b"ID3" + NOISE),
            (b"imported", b".json", rename, b".imported"),
            (b"uploaded", b".crypt.partial", finish_upload),
            (b"sealed", b".pdf", save_over, b'{"sealed":{}}'),
            (HIDDEN, b".json", overwrite),
        ):
            for file in await documents(rig.client, await mkdir(client, ROOT_INODE, top), ending):
                await work(client, *file, *more)
            assert not await examined(rig, client), top
        for number in range(FILES):
            await put(client, rig.ours, b"%d.jpg" % number, NOISE)
        assert not await examined(rig, client)


@case(logs=RAISED, knobs=SLOW)
async def test_files_that_are_still_being_written_do_not_count(rig: Rig):
    client, opened = rig.client, []
    for folder, name, _ in await documents(client, rig.ours, b".csv"):
        opened.append(
            await client.open_file((await client.lookup(folder, name)).inode, ANN, write=True)
        )
        await truncate(client, folder, name, 0)
    await client.commit()
    await rig.clock.sleep(10)
    assert not activity_alerts.listed(rig.tables)
    for file in opened:
        await file.close()
    assert await examined(rig, client)


@case(logs=RAISED, knobs=SLOW)
async def test_damage_counts_across_sessions_and_no_lease_is_recalled(rig: Rig):
    async with rig.cluster.client("author") as author:  # a client's own new files do not count
        files = await documents(author, rig.ours)
    for file in files[:-1]:
        async with rig.cluster.client("script") as client:
            await overwrite(client, *file)
    await overwrite(rig.client, *files[-1])
    await rig.client.commit()
    leadership = rig.cluster.leadership()
    recalls = leadership.alerts._shared.meter.recalls
    before = sum(recalls.buckets)
    async with leadership.snapshots.turn:  # the alert's snapshot would recall some
        await eventually(rig, lambda: activity_alerts.listed(rig.tables))
        assert sum(recalls.buckets) == before
    [alert] = await examined(rig, rig.client)
    assert (alert.client, alert.files, alert.owners) == ("script", FILES, (0,))


@pytest.mark.parametrize("damage", [rename, overwrite])
def test_who_has_edited_the_files_just_before_is_not_blamed(
    tmp_path, expected_logs, monkeypatch, damage
):
    expected_logs(RAISED, required=True)
    monkeypatch.setattr(service, "SETTLED_S", 5.0)

    async def scenario(rig: Rig):
        files = await documents(rig.client, rig.ours)
        await take(rig.client, b"first")
        for folder, name, size in files:
            await put(rig.client, folder, name, TEXT[1:size], caller=BOB)
        edited = await take(rig.client, b"edited")
        for file in files:
            await damage(rig.client, *file)
        [alert] = await examined(rig, rig.client)
        assert (alert.uid, alert.protected) == (ANN.uid, edited.number)

    play(tmp_path, scenario, knobs=SLOW)


@case(logs=RAISED, knobs=SLOW)
async def test_the_command_has_only_the_folders_that_are_hit(rig: Rig):
    client, tops = rig.client, []
    home = await mkdir(client, ROOT_INODE, b"home", 0o755)
    for name in (b"ann", b"bob"):
        tops.append(await mkdir(client, home, name))
    files = [one for top in tops for one in await documents(client, top)]
    await take(client, b"good")
    files += await documents(client, await mkdir(client, home, b"new"))
    for file in files:
        await rename(client, *file)
    await examined(rig, client)
    [alert] = (await of_all_shards(client, print)).values()
    assert alert.paths == (b"/home/ann", b"/home/bob", b"/home/new")
    assert rewind_command(alert) == "dfs rewind /home/ann /home/bob --to good --remove-only 1001"
    assert "the trash may have the rest" in remedy(alert)
    audited = replace(alert, is_audited=True)
    assert rewind_command(audited) == "dfs rewind /home/ann /home/bob /home/new --to good --by 1001"


@case(logs=RAISED, knobs=SLOW)
async def test_another_rewind_hides_no_damage_in_a_new_folder(rig: Rig):
    await before_rewind(rig.client, (await take(rig.client, b"good")).number, person=ANN.uid)
    for file in await documents(rig.client, await mkdir(rig.client, rig.ours, b"new")):
        await rename(rig.client, *file)
    assert await examined(rig, rig.client)


@case(logs=RAISED, knobs=SLOW)
async def test_damage_after_a_rewind_gets_an_alert_of_its_own(rig: Rig):
    client, taken = rig.client, []
    for name in (b"first", b"second"):
        files = await documents(client, await mkdir(client, rig.ours, name))
        taken.append((await take(client, name)).number)
        for file in files:
            await rename(client, *file)
        alerts = await examined(rig, client)
        await before_rewind(client, taken[-1])
    assert [(one.files, one.protected) for one in alerts] == [(FILES, number) for number in taken]


@case(logs=RAISED, knobs=SLOW)
async def test_a_clients_new_files_count_once_a_snapshot_has_them(rig: Rig):
    files = await documents(rig.client, rig.ours, b".txt")
    await take(rig.client, b"good")
    for folder, name, size in files:
        await overwrite(rig.client, folder, name, 999, TEXT[: min(size, 99)] + NOISE)
    assert await examined(rig, rig.client)


def test_below_level_19_an_alert_is_stored_as_0_19_did():
    for level, fields in ((ALERT_SCOPES - 1, 13), (ALERT_SCOPES, 15)):
        driver = Driver()
        driver.command(RaiseLevel(level))
        driver.command(Alert(0, 1, "client", 0, 0, ROOT_INODE, 50, 1, 1, 0, folders=(7,)))
        stored = driver.tables.get(SETTINGS, activity_alerts.ALERTS + key(1))
        assert len(msgpack.decode(stored[1:])) == 1 + fields
        assert activity_alerts.listed(driver.tables)[0].folders == (7,) * (level == ALERT_SCOPES)


@case(knobs=SLOW)
async def test_a_rewind_to_the_damage_raises_none(rig: Rig):
    client = rig.client
    files = await documents(client, rig.ours, b".docx.locked")
    damaged = await take(client, b"damaged")
    for folder, name, _ in files:
        await client.perform(Rename(folder, name, folder, name.removesuffix(b".locked"), 0, ANN))
    await before_rewind(client, damaged.number, person=ANN.uid)
    for folder, name, size in files:
        await rename(client, folder, name.removesuffix(b".locked"), size)
    assert not await examined(rig, client)


@case(logs=f"{RAISED}|master", masters=3)
async def test_it_grows_under_the_next_leader_and_protects_until_it_is_dismissed(rig: Rig):
    client = rig.client
    files = await documents(client, await mkdir(client, rig.ours, b"our files"))
    before = await next_hour(client, keep=1)
    for file in files:
        await rename(client, *file)
    async with rig.cluster.leadership().snapshots.turn:  # this leader takes no snapshot
        await eventually(rig, lambda: activity_alerts.listed(rig.tables))
        await rig.fail_over()
    await examined(rig, client)
    await next_hour(client, keep=1)
    [finding] = of_alerts(await client.cluster_call(GetClusterStatus()))
    assert (
        f"`dfs rewind '/ours/our files' --to {before.name.decode()} --remove-only 1001`"
        in finding.text
    )
    await make_credential(rig.cluster, client, "operator", role=Role.OPERATOR)
    async with limited_client(rig.cluster, "operator") as operator:
        status = await operator.cluster_call(GetClusterStatus())
        assert status.history.alerts
        assert "our files" not in repr(status)
        assert await outcome(dismiss(operator, "1")) == "EACCES"
    await rename(client, rig.theirs, b"secret", 0)
    [alert] = await examined(rig, client)
    assert (alert.folder, alert.files) == (ROOT_INODE, FILES + 1)
    assert before in await listed(client)
    await dismiss(client, "1")
    await eventually(rig, lambda: not snapshots.by_number(rig.tables, before.number))
    assert await outcome(dismiss(client, "1")) == "ENOENT"


@case(logs=RAISED, constants=((snapshot_service, "OCCASIONS_NS", 5 * 10**9),), knobs=SLOW)
async def test_it_names_a_credential_and_expires(rig: Rig):
    client = await rig.honest()
    for file in await documents(client, rig.ours):
        await rename(client, *file)
    [alert] = await examined(rig, client)
    assert (alert.client, alert.protected) == ("credential tenant-1: tenant-1", 0)
    assert await outcome(open_alerts(client)) == "EACCES"
    await eventually(rig, lambda: not activity_alerts.listed(rig.tables))


@case(logs=RAISED, play=sharded.play)
async def test_one_of_another_shard_has_its_whole_path(rig: sharded.Rig):
    top = await mkdir(rig.client, rig.roots[1], b"team")
    for file in await documents(rig.client, top):
        await rename(rig.client, *file)
    await examined(rig, rig.client, rig.shards[1])
    client = (await rig.command()).client
    assert (await of_all_shards(client, print))["1.1"].path == b"/v/1/team"
    assert "dismiss 1.1" in (await rig.health()).problems[0].text
    await dismiss(client, "1.1")
    assert not await rig.problems()


def test_alerts_are_limited_and_displace_none():
    driver = Driver()
    driver.command(RaiseLevel(REWIND))
    for volume in [7] * 5 + list(range(8, 40)) + [0] * 40:
        driver.command(Alert(0, 1, "client", volume, 0, ROOT_INODE, 50, 1, 1, 0))
    volumes = [one.volume for one in activity_alerts.listed(driver.tables)]
    assert volumes == [7, 7, *range(8, 22), *[0] * 16]


@pytest.mark.parametrize("has_versions", [False, True])
def test_objects_that_s3_overwrites_raise_one(tmp_path, expected_logs, has_versions):
    expected_logs(RAISED, required=True)

    async def scene(s: Inside):
        if has_versions:
            on = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
            await s.do("PUT", f"{BUCKET}?versioning", on)
        for data in (TEXT, NOISE):
            for number in range(FILES):
                await s.do("PUT", f"{BUCKET}/d/{number}.pdf", data[: 90 if number % 2 else None])
        alert = await first_alert(s.client)
        assert (alert.path, alert.uid) == (b"/s3/bucket/d", USERS["alice"])

    play_inside(tmp_path, scene)
