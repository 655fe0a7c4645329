"""M12: a second site changes nothing about files, and fits on the same disks as the first."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from dfs.client import classes, snapshots
from dfs.errors import Failure
from dfs.files.content import Version
from dfs.files.user_files import READ_BYTES, Files
from dfs.gateway.s3.store.classes import Classes
from dfs.gateway.s3.store.record import Record
from dfs.messages import operations as ops
from dfs.messages.audit import AuditSettings, GetAudit
from dfs.messages.classes import NEVER, Returns, StorageClass
from dfs.messages.common import ROOT
from dfs.messages.mirror import Demote, Depth, PauseMirror, Promote, Verify
from dfs.messages.trash import SetKeep
from dfs.mirror import chunks
from dfs.rules.namespace import flags
from dfs.rules.namespace.queries import find_inode
from master.leases.sessions import LiveSessions
from master.mirror import follower
from master.state import queries, trash
from master.state.mirror import records
from master.state.packs import storage_classes
from master.store import Store
from tests.mirror.rules.common import DATA, Scene, codes, first_handle, mirrored
from tests.mirror.sites import (
    MIB,
    SimSite,
    Sites,
    inode_at,
    make_directory,
    play,
    read,
    tree_of,
    write,
)
from tests.simulation.cluster import KEYS_DIR, SimCluster
from tests.simulation.taps import Taps
from tests.support.scenarios import content

WEEK_S = 7 * 86_400
SMALL = DATA[:100_000]


def _give_keys(taps: Taps) -> None:
    async def start(real: Callable[..., Any], cluster: SimCluster) -> None:
        cluster.files[f"{KEYS_DIR}/vault.key"] = bytes(range(32)).hex().encode()
        await real(cluster)

    taps.around(SimCluster, "start", start)


def on_two_sites(scene: Scene, chunkservers: int = 1) -> Callable[..., None]:
    def test(tmp_path, expected_logs):
        expected_logs("")
        play(tmp_path, scene, plant=_give_keys, chunkservers=chunkservers)

    return test


with_three_replicas = partial(on_two_sites, chunkservers=3)


async def define(site: SimSite, name: str, *, creates: bool = True, **settings: Any) -> int:
    one = StorageClass(0, name, **{"after_s": WEEK_S} | settings)
    async with site.client() as client:
        defined = await classes.define(client, one, ROOT, creates=creates, force=True)
    return defined.storage_class.number


async def file_of_class(site: SimSite, name: bytes, number: int, data: bytes = SMALL) -> int:
    async with site.client() as client:
        await classes.set_class(client, await write(client, name, b""), number, ROOT)
        return await write(client, name, data)


def class_of(site: SimSite, inode: int) -> StorageClass:
    return storage_classes.find(site.tables, find_inode(site.tables, inode).storage_class)


def is_packed(site: SimSite, handle: int) -> bool:
    return queries.chunk_by_handle(site.tables, handle).packing is not None


async def switch_over(sites: Sites, old: SimSite, new: SimSite) -> None:
    await old.ask(Demote())
    await sites.until(lambda: new.site.landed.is_last)
    await new.ask(Promote())


async def must_verify(sites: Sites, mirror: SimSite) -> None:
    await sites.until_current()
    await mirror.ask(Verify(Depth.DATA))
    await sites.until(lambda: not mirror.site.verification.depth)
    assert mirror.site.verification.repaired == 0


@with_three_replicas
async def test_files_are_the_same_after_a_switch_over_and_back(sites: Sites) -> None:
    a, b = sites.a, sites.b
    await define(b, "only-here")  # so the numbers differ
    archive = await define(a, "archive", erase_within_s=WEEK_S, k=2, m=1)
    file = await file_of_class(a, b"archived", archive)
    async with a.client() as client:
        kept, reset = [await make_directory(client, name) for name in (b"kept", b"reset")]
        await write(client, b"sparse", b"end", 70 * MIB)
        removed = await write(client, b"removed", SMALL)
        await client.perform(ops.MakeLink(file, kept, b"link", ROOT))
        await client.perform(ops.SetXattr(file, b"user.colour", b"red", 0, ROOT))
        await client.perform(ops.SetAttributes(file, ROOT, atime_ns=12345, mtime_ns=678))
        await client.perform(ops.SetAttributes(file, ROOT, flags=flags.IMMUTABLE))
    for setting in (SetKeep(kept, 365, ROOT), SetKeep(reset, 0, ROOT), AuditSettings(True)):
        await a.ask(setting)
    await mirrored(sites)
    assert trash.days_of(b.tables, reset) == 0
    await a.ask(SetKeep(reset, -1, ROOT))
    await sites.until(lambda: trash.days_of(b.tables, reset) == 30)
    async with a.client() as client:
        await client.perform(ops.Unlink(1, b"removed", ROOT, keep=ops.Keep.ALONE))
    before = tree_of(a.tables)

    for old, new in ((a, b), (b, a)):
        await switch_over(sites, old, new)
        await must_verify(sites, old)
        assert tree_of(new.tables) == before
        expected = StorageClass(0, "archive", WEEK_S, 2, 1, erase_within_s=WEEK_S)
        assert replace(class_of(new, file), number=0) == expected
        assert find_inode(new.tables, file).atime_ns == 12345
        assert trash.days_of(new.tables, kept) == 365
        assert (await new.ask(GetAudit())).settings.is_on
        async with new.client() as client:
            record = Record(storage_class=archive, class_name="ARCHIVE")
            number = await Classes(client.shared.env, client).recorded(record)
            assert number == class_of(new, file).number
    assert trash.is_kept(a.tables, removed)
    await sites.must_be_equal()


@on_two_sites
async def test_a_copied_class_follows_until_an_operator_defines_it(sites: Sites) -> None:
    file = await file_of_class(sites.a, b"f", await define(sites.a, "archive"))
    await mirrored(sites)
    cold = await define(sites.a, "cold")
    await define(sites.a, "archive", creates=False, then=cold, idle_s=WEEK_S)
    await sites.until(lambda: class_of(sites.b, file).then != NEVER)
    await define(sites.b, "archive", after_s=60)
    await define(sites.a, "archive", creates=False, after_s=5)
    await sites.until_current()
    assert class_of(sites.b, file).after_s == 60
    with pytest.raises(Failure, match="exists already"):
        await define(sites.b, "archive", after_s=61)


@on_two_sites
async def test_idle_time_begins_anew_with_a_promotion(sites: Sites) -> None:
    active = await define(sites.a, "active", then=await define(sites.a, "cold"), idle_s=20)
    file = await file_of_class(sites.a, b"used", active)
    await mirrored(sites)
    async with sites.a.client() as client:
        for _ in range(13):
            await read(client, b"used")
            await sites.clock.sleep(2)
    await switch_over(sites, sites.a, sites.b)
    await sites.clock.sleep(10)
    assert class_of(sites.b, file).name == "active"
    await sites.until(lambda: class_of(sites.b, file).name == "cold", 30)


@on_two_sites
async def test_a_cold_file_returns_after_a_promotion(sites: Sites) -> None:
    await define(sites.b, "shifts-the-numbers")
    cold, returns = await define(sites.a, "cold"), Returns(has_guard=False)
    active = await define(sites.a, "active", then=cold, idle_s=8, returns=returns)
    file = await file_of_class(sites.a, b"used", active)
    await sites.until(lambda: class_of(sites.a, file).name == "cold", 30)
    await mirrored(sites)
    await sites.clock.sleep(7)
    assert class_of(sites.a, file).name == "cold"  # mirroring is no use
    await define(sites.a, "active", creates=False, then=cold, idle_s=WEEK_S, returns=returns)
    await sites.until_current()
    await switch_over(sites, sites.a, sites.b)
    async with sites.b.client() as client:
        assert await read(client, b"used") == SMALL
    sites.b.cluster.leadership().idleness.returns.wake()  # the next walk is hours away
    await sites.until(lambda: class_of(sites.b, file).name == "active", 10)


@with_three_replicas
async def test_what_the_source_packs_or_encrypts_is_packed_at_once(sites: Sites) -> None:
    await define(sites.b, "secret", key="vault")
    packed = await file_of_class(sites.a, b"packed", await define(sites.a, "archive"))
    secret = await define(sites.a, "secret", key="vault")
    async with sites.a.client() as client:
        await classes.freeze(client)
        await classes.apply(client, [packed])
    await mirrored(sites)
    old, young = [await first_handle(sites.b, name) for name in (b"packed", b"file")]
    await sites.until(lambda: is_packed(sites.b, old), 30)
    assert not is_packed(sites.b, young)
    async with sites.a.client() as client:
        await classes.set_class(client, await inode_at(client, b"file"), secret, ROOT)
    await sites.until(lambda: is_packed(sites.b, young), 40)
    assert sites.b.snapshot_names() == []


@with_three_replicas
async def test_a_first_copy_packs_before_the_disks_are_full(sites: Sites) -> None:
    async with sites.a.client() as client:
        for number in range(16):
            await write(client, b"%d" % number, DATA)
    for name, server in sites.b.cluster.storing.items():
        disk = sites.world.disk(name)
        used_bytes = disk.capacity_bytes - disk.free_bytes()
        disk.capacity_bytes = used_bytes + server._config.limits.reserve_bytes + 12 * MIB
    await sites.clock.sleep(3)
    await sites.b.follow()
    await sites.must_be_equal(200)


@on_two_sites
async def test_a_slow_reader_gets_one_version(sites: Sites) -> None:
    log = content(3, READ_BYTES + MIB)
    async with sites.a.client() as client:
        inode = await write(client, b"log", log)
    await mirrored(sites)
    async with sites.b.client("gateway") as reader:
        files = Files(reader.shared.env, reader, ROOT)
        version = await Version.of(files, await files.open(inode))
        async with sites.a.client() as client:
            await client.perform(ops.SetAttributes(inode, ROOT, size_bytes=0))
            await write(client, b"log", SMALL)
        await sites.must_be_equal()
        sites.b.crash(leader := sites.b.cluster.leader())
        sites.world.restart(leader)
        await sites.until_current()
        assert version.attributes.inode == inode
        assert b"".join([bytes(piece) async for piece in version.content(0, len(log))]) == log
        await version.close()
        await sites.until(lambda: not find_inode(sites.b.tables, version.file.inode))
    await switch_over(sites, sites.a, sites.b)
    async with sites.b.client() as client:
        assert await write(client, b"new", b"") < 2**30


@on_two_sites
async def test_a_short_unknown_grace_loses_no_chunk_of_a_stalled_link(sites: Sites) -> None:
    async def stall(write_chunk: Callable[..., Any], *arguments: Any) -> Any:
        written = await write_chunk(*arguments)
        await sites.clock.sleep(4 * sites.b.cluster.knobs.unknown_grace_s)
        return written

    sites.taps.around(chunks._Builder, "write", stall)
    await mirrored(sites)
    await sites.must_be_equal()


@on_two_sites
async def test_a_client_starts_although_its_first_session_is_dropped(sites: Sites) -> None:
    await sites.clock.sleep(2)  # the links have their sessions
    dropped = list[int]()

    def begin(real: Callable[..., None], sessions: LiveSessions, number: int, *more: Any) -> None:
        real(sessions, number, *more)
        if not dropped:
            dropped.append(number)
            sessions.drop(number, 1.0)

    sites.taps.around(LiveSessions, "begin", begin)
    async with sites.b.client() as client:
        assert client.session not in (0, dropped[0])


@on_two_sites
async def test_a_landing_scans_no_deleted_record_again(sites: Sites) -> None:
    starts = list[bytes]()

    def scan(real: Callable[..., Any], store: Store, table: str, *span: Any) -> Any:
        if span and span[0].startswith(records.STAGED) and records.is_landing(store):
            starts.append(span[0])
        return real(store, table, *span)

    sites.taps.replace(follower, "ROWS_AT_ONCE", 2)
    sites.taps.around(Store, "scan", scan)
    async with sites.a.client() as client:
        for number in range(10):
            await make_directory(client, b"%d" % number)
    await mirrored(sites)
    assert starts == sorted(starts)
    assert len(set(starts)) > 10


@on_two_sites
async def test_the_source_says_that_its_mirror_is_paused_and_empty(sites: Sites) -> None:
    sites.taps.replace(chunks, "STAGE_WITHIN_S", -1.0)  # the first copy cannot end
    async with sites.a.client() as client:
        await write(client, b"file", SMALL)
    await sites.b.follow()
    await sites.until(lambda: sites.b.site.round)
    await sites.b.ask(PauseMirror(True))
    await sites.clock.sleep(15)
    assert await codes(sites.a) == {"MIRROR", "MIRROR_PAUSED"}


@on_two_sites
async def test_no_snapshot_is_skipped_by_a_mark_that_had_to_wait_for_it(sites: Sites) -> None:
    await mirrored(sites)
    sites.world.disk(sites.a.cluster.leader()).sync_delay_s = 0.1
    names = [b"first", b"second", b"third"]
    async with sites.a.client() as client:
        for name in names:
            await sites.until_current()
            await make_directory(client, name)  # makes a mark due once the snapshot commits it
            await snapshots.create(client, name)
    await sites.must_be_equal()
    assert [name for name in sites.b.snapshot_names() if name in names] == names
    for path in (b".snapshots/" + name for name in names):
        assert await sites.b.files(path) == await sites.a.files(path)
