"""M5 to M11: a wrong source, lack of space, drift, two writable sites, and the lag."""

from collections.abc import Callable
from typing import Any

import pytest
import trio

from dfs.client import snapshots
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.preallocation import ChunkPreallocator
from dfs.client.chunks.writer import ChunkWriter
from dfs.client.file.data_cache import KnownFile
from dfs.config import ChunkserverLimits
from dfs.errors import Code, Failure
from dfs.gateway.common import mirror as gateways
from dfs.messages import operations as ops
from dfs.messages.chunks import Clearing
from dfs.messages.common import ROOT
from dfs.messages.mirror import Demote, Depth, EndMirror, PauseMirror, Promote, Verify
from dfs.mirror import process, pulling, reading, serving
from dfs.rules.namespace import site_rows
from dfs.rules.namespace.records import Extent, Inode, encode_entry, key, key2
from dfs.rules.namespace.tables import EXTENTS, INODES
from master.backup import dumps
from master.history import trash_limits
from master.history.snapshots import retention
from master.history.snapshots.retention import Retention
from master.mirror import dump_holds, follower, roles, source
from master.mirror.validation import Validation
from master.state import machine
from master.state.commands import AdjustInode
from master.state.mirror import landing, records
from master.tables import CHUNKS
from tests.master.history.expiring import next_hour
from tests.mirror.rules.common import (
    DATA,
    codes,
    destroy_replicas,
    edit,
    first_handle,
    land_slowly,
    mirrored,
    refusal,
    rule,
    short_of_space,
    skip,
    with_rows,
)
from tests.mirror.sites import MIB, SimSite, Sites, inode_at, make_directory, read, write
from tests.support import sim_recovery
from tests.support.scenarios import content

REAL_POLL_S = source.WAIT_S

# -- M5


@rule(land_without_validation=skip(Validation, "_check_rooted"))
async def m5_directories_inside_each_other_do_not_land(sites: Sites) -> None:
    await mirrored(sites)
    before = await sites.b.files()
    async with sites.a.client() as client:
        await sites.b.ask(PauseMirror(True))
        await sites.clock.sleep(3)
        outer, inner = [await make_directory(client, path) for path in (b"x", b"x/y")]

    def looped(at: bytes, value: bytes | None) -> list[Any]:
        number, table = site_rows.inode_of(at), site_rows.table_of(at)
        if number == 1 and table == INODES:
            return []
        if number == 1:  # its name for `outer` goes to `inner`
            if table == "dirindex":
                return [(site_rows.position(table, key2(inner, 3)), value)]
            return [(site_rows.position(table, key(inner) + b"x"), encode_entry(outer, 3))]
        if table == INODES:
            row = Inode.decode(number, value)
            row.parent, row.nlink, row.entries, row.next_cookie = outer + inner - number, 3, 1, 4
            return [(at, row.encode())]
        return [(at, value)]

    with_rows(sites, looped)
    await sites.b.ask(PauseMirror(False))
    await sites.until_problem(sites.b, "the root does not lead to", 30)
    assert await sites.b.files() == before


@rule(remove_with_the_source=edit(follower.Follower._expire_received, "site.keep_s * NS", "0"))
async def m5_a_received_snapshot_outlives_its_removal(sites: Sites) -> None:
    sites.taps.replace(pulling, "LIST_EVERY_S", 1)
    await mirrored(sites, keep_s=60)
    async with sites.a.client() as client:
        taken = (await snapshots.create(client, b"release")).snapshot
        await write(client, b"file", b"encrypted by ransomware")
        await sites.until_current()
        await client.cluster_call(snapshots.RemoveSnapshot(taken.number))
    await sites.clock.sleep(55)
    assert sites.b.snapshot_names() == [b"release"]
    async with sites.b.client() as client:
        (received,) = (await snapshots.listed(client)).snapshots
        assert (received.name, received.taken_ns) == (b"release", taken.taken_ns)
        assert await read(client, b".snapshots/release/file") == DATA
    await sites.until(lambda: not sites.b.snapshot_names(), 60)


@rule(evict_at_a_mirror=edit(Retention._unprotected, "mirror.is_mirror(self._tables)", "False"))
async def m5_a_full_mirror_frees_no_snapshot(sites: Sites) -> None:
    await mirrored(sites)
    for _ in range(4):
        count = len(sites.b.snapshot_names())
        async with sites.a.client() as client:
            await write(client, b"%d" % count, b"a change, so that the snapshot holds something")
        await sites.until_current()
        await sites.b.take_scheduled_snapshot()
    sites.taps.replace(retention, "PROTECTED_NS", 0)
    disk_space = sites.b.cluster.leadership().trash.limits._disk_space
    sites.taps.replace(disk_space, "has_for_names", lambda *_: False)
    await sites.clock.sleep(12)
    assert len(sites.b.snapshot_names()) == 4


# -- M6, M7


@rule(follow_any_source=edit(source.Source._number_of, "if base and base", "if 0 and base"))
async def m6_a_source_without_the_mirrors_mark_is_not_followed(sites: Sites) -> None:
    await mirrored(sites)
    sites.cut_link()
    await sites.a.ask(EndMirror())
    async with sites.a.client() as client:
        await client.perform(ops.Unlink(1, b"file", ROOT))
    sites.mend_link()
    await sites.until_problem(sites.b, "does not know the mirror's state", 60)
    await sites.clock.sleep(process.GREET_S + 2 * process.REPORT_S)
    assert "does not know" in (await sites.a.status()).link.peer_problem
    assert list(await sites.b.files()) == [b"/file"]
    await sites.b.follow(set_aside=7)
    await sites.must_be_equal()
    assert list(await sites.b.files(b".snapshots/" + sites.b.snapshot_names()[0])) == [b"/file"]


@rule(keep_marks_when_full=edit(source.Source.tidy, "reason is not None or not", "not"))
async def m7_marks_go_when_the_source_lacks_space(sites: Sites) -> None:
    await mirrored(sites)
    await sites.a.take_snapshot(b"stays")
    await sites.until_current()
    is_short = short_of_space(sites, sites.a)
    await sites.until(lambda: not records.marks(sites.a.tables), 20)
    await sites.until_problem(sites.b, "the source has no free space")
    before = sites.link_bytes
    async with sites.a.client() as client:
        await write(client, b"later", b"small")
    is_short.clear()
    await sites.must_be_equal()
    assert sites.link_bytes - before < 20 << 10
    assert sites.a.snapshot_names() == [b"stays"]


@rule(evict_what_marks_hold=edit(Retention.staying, " or one.number in marks", ""))
async def m7_snapshots_go_early_and_marks_only_for_a_writer(sites: Sites) -> None:
    await mirrored(sites)
    async with sites.a.client(hard=True) as client:
        fallback = (await next_hour(client)).name
        await write(client, b"marked", DATA)
        await sites.until_current()
        sites.cut_link()
        await sites.clock.sleep(2 * source.WAIT_S)  # the mirror's last request takes no mark
        marked = (await next_hour(client)).name
        await client.perform(ops.Unlink(1, b"marked", ROOT))
        await write(client, b"later", DATA)
        await next_hour(client)
        await client.perform(ops.Unlink(1, b"later", ROOT))
        marks = records.marks(sites.a.tables)
        [disk] = map(sites.world.disk, sites.a.cluster.storing)
        disk.capacity_bytes -= disk.free_bytes() - ChunkserverLimits().reserve_bytes
        sites.taps.replace(trash_limits, "SHORT_S", 0.0)
        await sites.clock.sleep(4 * trash_limits.LOOK_S)
        assert sites.a.snapshot_names() == [fallback, marked]
        assert records.marks(sites.a.tables) == marks
        await write(client, b"new", content(2, MIB // 2))
        assert not records.marks(sites.a.tables)
        assert sites.a.snapshot_names() == [fallback]


@rule(
    hold_no_earlier_mark=edit(dump_holds.held_marks, "[-1:]", "[:0]"),
    hold_no_later_mark=edit(dump_holds.held_marks, "[:_MARKS_AFTER]", "[:0]"),
    hold_for_ever=edit(dump_holds.with_request, "if asked.is_done:", "if False:"),
)
async def m7_the_chunks_of_the_newest_dump_stay(sites: Sites) -> None:
    async def dump() -> set[bytes]:
        """Return the keys of the chunks that the dump names."""
        assert await sites.a.cluster.leading()._dumps._make_one(dumps.ASKED)
        return {key(Extent.decode(value).handle) for _, value in sites.a.tables.scan(EXTENTS)}

    async def replace_file(name: bytes, seed: int) -> None:
        async with sites.a.client() as client:
            await write(client, name, content(seed, MIB))

    await mirrored(sites)
    for seed in range(2, 6):  # beyond the marks that stay for dumps from before the first one
        await replace_file(b"file", seed)
        await sites.until_current()
    sites.cut_link()
    await sites.clock.sleep(source.WAIT_S + 1)  # no request for a mark waits any more
    await replace_file(b"after the mark", 6)
    named = await dump()
    await replace_file(b"file", 7)
    sites.mend_link()
    for seed in range(8, 12):
        await sites.until_current()
        await replace_file(b"after the mark", seed)
    await sites.until_current()
    await sites.clock.sleep(30)
    assert named <= {at for at, _ in sites.a.tables.scan(CHUNKS)}
    await dump()
    await sites.until(lambda: not named & {at for at, _ in sites.a.tables.scan(CHUNKS)})


@rule()
async def m7_a_dump_from_before_the_mirror_keeps_its_chunks(sites: Sites) -> None:
    async with sites.a.client() as client:
        await write(client, b"file", content(1, 20_000))
    assert await sites.a.cluster.leading()._dumps._make_one(dumps.ASKED)
    [named] = [at for at, _ in sites.a.tables.scan(CHUNKS)]
    await sites.b.follow()
    for seed in range(2, 6):
        await sites.until_current()
        async with sites.a.client() as client:
            await write(client, b"file", content(seed, 20_000))
    await sites.clock.sleep(10)
    assert sites.a.tables.get(CHUNKS, named) is not None


@rule(ask_one_leader=edit(dump_holds._ask, "not failure.retryable", "True"))
async def m7_a_dump_holds_its_marks_when_the_leader_changes(sites: Sites) -> None:
    refusals = [Failure(Code.NOT_LEADER, "it has lost its majority")] * 3

    async def hold(real: Callable[..., Any], *arguments: Any) -> None:
        if refusals:
            raise refusals.pop()
        await real(*arguments)

    await mirrored(sites)
    sites.taps.around(source.Source, "_hold", hold)
    assert await sites.a.cluster.leading()._dumps._make_one(dumps.ASKED)
    assert [master for master, _, _ in sites.a.site.holds] == [1]


@rule()
async def m6_a_source_is_restored_from_its_dump(sites: Sites) -> None:
    """Its files are as in the dump, though marks have replaced their chunks since."""
    await mirrored(sites)
    cluster, disk = sites.a.cluster, sites.world.env("a-master-1").disk
    assert await cluster.leading()._dumps._make_one(dumps.ASKED)
    dump = disk.read_file(max(sites.world.disk("a-master-1").files(f"/data/{dumps.DIRECTORY}/")))
    dumped = await sites.a.files()
    for seed in range(2, 6):
        async with sites.a.client() as client:
            await write(client, b"file", content(seed, MIB))
        await sites.until_current()
    await sites.clock.sleep(30)
    newest = await sites.b.files()
    await sim_recovery.lose_masters(cluster, 1, disks=True)
    await sim_recovery.load(cluster, 1, dump)
    async with sites.a.client("heir") as heir:
        await sim_recovery.until_reported(cluster, heir, len(cluster.chunkservers))
        while (await sim_recovery.recovery(heir, finish=True)).under_way:
            await sites.clock.sleep(0.5)
    await sites.until_problem(sites.b, "does not know the mirror's state")
    assert await sites.a.files() == dumped != await sites.b.files() == newest
    await sites.b.follow(set_aside=7)
    await sites.must_be_equal()


@rule(forget_the_base=edit(source.Source._offer, "(*base, ", "(*[], "))
async def m6_rounds_that_fail_leave_the_base_known(sites: Sites) -> None:
    sites.taps.replace(process, "AFTER_NONSENSE_S", 0.1)
    sites.taps.replace(source, "GIVEN_MAX", 2)
    await mirrored(sites)
    with_rows(sites, lambda at, value: [(at, value if sites.b.site.rounds > 5 else b"nonsense")])
    async with sites.a.client() as client:
        await write(client, b"new", b"bytes")
    await sites.must_be_equal(60)


@rule(keep_the_map=edit(follower.Follower._begin, "(message.source != site.other)", "0"))
async def m6_another_source_has_other_chunks(sites: Sites) -> None:
    """During the first copy the source is replaced by one that uses the same handles."""
    other = SimSite.new(sites.world, sites.directory, "c", "b", masters=1, chunkservers=1)
    await other.start()
    # A preallocation would race with the first write, and so shift its handle at one site.
    sites.taps.replace(ChunkPreallocator, "_refill", lambda *_: None)
    for site, seed in ((sites.a, 1), (other, 2)):
        async with site.client() as client:
            await write(client, b"file", content(seed, 100_000))
    assert dict(sites.a.tables.scan("chunks")).keys() == dict(other.tables.scan("chunks")).keys()

    async def never(note: Callable[..., Any], transfer: Any, cursor: Any) -> None:
        if sites.a is not other:
            await trio.sleep_forever()
        await note(transfer, cursor)

    sites.taps.around(pulling.Transfer, "_note", never)
    await sites.b.follow()
    await sites.clock.sleep(10)
    assert len(list(sites.b.tables.scan("chunks"))) == 1
    sites.a = other
    sites.b.restart_link(peer=other.wanted.listen)
    await sites.must_be_equal(60)


# -- M8


@rule(repair_unnoticed=edit(records.before_repair, "if is_mirror(tables)", "if 0"))
async def m8_a_mirror_compares_after_a_repair(sites: Sites) -> None:
    await mirrored(sites)
    async with sites.b.client() as client:
        inode = await inode_at(client, b"file")
    await sites.b.cluster.leading().raft.propose(AdjustInode(inode, size_bytes=1))
    await sites.clock.sleep(15)
    await sites.must_be_equal()


async def verified(sites: Sites, depth: Depth) -> int:
    """Return how many inodes a verification has repaired."""
    await sites.b.ask(Verify(depth))
    await sites.until(lambda: not sites.b.site.verification.depth, 300)
    return sites.b.site.verification.repaired


@rule(
    verify_no_rows=edit(reading.Hasher.add, "+ at + value", "+ at + value[20_000:]"),
    verify_no_data=edit(reading.Hasher._of_chunk, "self._depth < Depth.DATA", "True"),
)
async def m8_a_verification_finds_and_repairs_differences(sites: Sites) -> None:
    async with sites.a.client() as client:
        small = await write(client, b"small", b"bytes")
    await mirrored(sites)
    assert await verified(sites, Depth.DATA) == 0
    sites.taps.replace(machine, "_GUARDS", {})  # a change that the mirror does not notice
    await sites.b.cluster.leading().raft.propose(AdjustInode(small, size_bytes=1))
    assert await verified(sites, Depth.CHECKSUMS) == 1
    assert "MIRROR_REPAIRED" in await codes(sites.b)
    assert sites.b.snapshot_names()[0].startswith(b"before-repair-")
    destroy_replicas(sites.b, await first_handle(sites.b, b"file"))
    assert await verified(sites, Depth.DATA) == 1
    assert await verified(sites, Depth.DATA) == 0
    await sites.must_be_equal()


# -- M9


@rule(
    promote_without_a_jump=lambda taps: taps.replace(roles, "FORCED_JUMP", 0),
    trust_equal_rows=edit(reading.Hasher.add, " + await self._of_chunk(at)", ""),
)
async def m9_both_sites_were_written_to(sites: Sites) -> None:
    sites.taps.replace(serving, "RANGE_WORK", 1)
    async with sites.a.client() as client:
        await write(client, b"short", DATA[:100_000])
    await mirrored(sites)
    sites.cut_link()
    async with sites.a.client("first") as client:
        lost = [await write(client, b"only-here-%d" % number, b"a") for number in range(3)]
    await die_while_overwriting(sites, sites.a)
    await sites.b.ask(Promote(force=True))
    async with sites.b.client() as client:
        assert await write(client, b"only-there", b"b") > max(lost) + 10**6
    sites.mend_link()
    await sites.clock.sleep(40)
    assert {"MIRROR_SPLIT"} == await codes(sites.a) == await codes(sites.b)
    assert "--set-aside" in (await refusal(sites.a.follow())).message
    before = sites.link_bytes
    await sites.a.follow(set_aside=7)
    await sites.must_be_equal()
    assert sites.link_bytes - before < 100 << 10
    base, present = [await sites.a.files(b".snapshots/" + one) for one in sites.a.snapshot_names()]
    assert (len(base), len(present)) == (2, 5)


@rule(
    take_back_with_the_same_jump=lambda taps: taps.replace(roles, "TAKEN_BACK_JUMP", 1 << 39),
    take_back_with_the_same_etags=edit(roles.Roles._change_etags, "site.is_demoted", "False"),
)
async def m9_both_sites_are_promoted_by_force(sites: Sites) -> None:
    """A demotion is taken back while the link is down, and then the source is given up."""
    await mirrored(sites)
    sites.cut_link()
    await sites.a.ask(Demote())
    inodes, promotions = list[int](), list[int]()
    for site in (sites.a, sites.b):
        await site.ask(Promote(force=True))
        async with site.client() as client:
            inodes.append(await write(client, b"new", b"bytes"))
            promotions.append(gateways.promotions_of(client))
    assert abs(inodes[0] - inodes[1]) > 10**9
    assert len({0, *promotions}) == 3
    sites.mend_link()
    await sites.a.follow(set_aside=7)
    await sites.must_be_equal()
    assert sites.a.site.promotions == promotions[1]


@rule()
async def m9_each_fail_back_keeps_its_own_base(sites: Sites) -> None:
    await mirrored(sites)
    for number, (old, new) in enumerate(((sites.a, sites.b), (sites.b, sites.a)) * 2):
        async with old.client() as client:
            await write(client, b"%d" % number, b"arrives")
        await sites.until_current()
        common = await new.files()
        await new.ask(Promote(force=True))
        async with old.client() as client:
            await write(client, b"only here", b"is set aside")
        await old.follow(set_aside=7 + number)
        await sites.must_be_equal()
        bases = [name for name in old.snapshot_names() if name.startswith(b"split-base-")]
        assert await old.files(b".snapshots/" + bases[-1]) == common


@rule(cache_without_a_lease=skip(KnownFile, "_may_be_replaced"))
async def m9_other_bytes_of_the_same_version_replace_cached_ones(sites: Sites) -> None:
    land_slowly(sites)
    await mirrored(sites)
    sites.cut_link()
    await sites.b.ask(Promote(force=True))
    for site in (sites.a, sites.b):
        async with site.client() as client:
            inode = await write(client, b"file", site.name.encode())
    await sites.a.follow(set_aside=7)
    async with sites.a.client("reader") as reader:
        file = await reader.open_file(inode, ROOT, write=False)
        sites.mend_link()
        while not sites.a.site.landed:
            await file.read(0, 1)
            await sites.clock.sleep(0.01)
        assert await file.read(0, 1) == b"b"
        await file.close()


async def die_while_overwriting(sites: Sites, site: SimSite) -> None:
    """A client clears the last block of `short`, which no overlay borrows, and no row says so."""

    async def overwrite(_: object) -> None:
        async with site.client("dying") as client:
            inode = await inode_at(client, b"short")
            writer = ChunkWriter(client.shared, ChunkLocations(client.shared, inode, 100_000))
            await client.shared.rows.begin_write(inode)
            await writer.clear(0, 1, 1, Clearing.ZEROS)
            done.set()
            await trio.sleep_forever()

    done = trio.Event()
    sites.world.spawn(f"{site.name}-dying", overwrite)
    await done.wait()
    sites.world.crash(f"{site.name}-dying")


# -- M10, M11


@rule(
    call_a_dead_link_current=edit(landing._landed, "round.asked_ns", "now_ns + 10**12"),
    serve_when_behind=skip(gateways, "must_be_current"),
)
async def m10_m11_the_lag_grows_without_the_link(sites: Sites) -> None:
    sites.taps.replace(source, "WAIT_S", REAL_POLL_S)
    await mirrored(sites, serve_for_s=30)
    async with sites.b.client("gateway") as client:
        await sites.clock.sleep(40)
        assert (await sites.b.status()).lag_s < 25
        gateways.must_be_current(client)
        sites.b.crash(sites.b.link)
        await sites.clock.sleep(40)
        assert (await sites.b.status()).lag_s > 40
        assert "MIRROR_NOT_RUNNING" in await codes(sites.b)
        with pytest.raises(gateways.MirrorError):
            gateways.must_be_current(client)
        await sites.b.ask(Promote(force=True))
        await sites.clock.sleep(3)
        gateways.must_be_current(client)
