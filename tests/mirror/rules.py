"""A scene for each rule of `docs/internals/mirror.md`, and the mutants that it has to catch."""

from __future__ import annotations

import errno
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest
import trio
from msgspec.structs import replace

from chunkserver.disk.format import DATA_OFFSET
from dfs.admin import mirror_health
from dfs.client import snapshots
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.writer import ChunkWriter
from dfs.client.file.data_cache import KnownFile
from dfs.errors import Failure, ignoring
from dfs.gateway.common import mirror as gateways
from dfs.messages import operations as ops
from dfs.messages.chunks import Clearing
from dfs.messages.common import ROOT
from dfs.messages.mirror import Demote, Depth, EndMirror, PauseMirror, Promote, Role, Verify
from dfs.messages.rows import Wanted
from dfs.messages.trash import Eviction
from dfs.mirror import chunks, process, pulling, reading, serving
from dfs.mirror.serving import Serving
from dfs.namespace import site_rows
from dfs.namespace.records import Extent, Inode, encode_entry, key, key2
from dfs.namespace.tables import EXTENTS, INODES
from master.backup import dumps
from master.history.snapshots import retention
from master.history.snapshots.retention import Retention
from master.history.trash_limits import TrashLimits
from master.leases.leases import Leases
from master.mirror import dump_holds, follower, roles, source
from master.mirror import reading as marks
from master.mirror.site import SiteKeeper
from master.mirror.validation import Validation
from master.state import machine, quota_use
from master.state.commands import AdjustInode
from master.state.mirror import landing, records, staging
from master.tables import CHUNKS
from tests.mirror.sites import MIB, SimSite, Sites, inode_at, make_directory, read, write
from tests.simulation.taps import Taps
from tests.support.scenarios import content

Scene = Callable[[Sites], Awaitable[None]]
Plant = Callable[[Taps], None]
SCENES: dict[str, Scene] = {}
MUTANTS: dict[str, tuple[Scene, Plant]] = {}
DATA = content(1, MIB)


def rule(**mutants: Plant) -> Callable[[Scene], Scene]:
    def register(scene: Scene) -> Scene:
        SCENES[scene.__name__] = scene
        MUTANTS.update({name: (scene, plant) for name, plant in mutants.items()})
        return scene

    return register


def edit(function: Callable[..., Any], old: str, new: str) -> Plant:
    return lambda taps: taps.edit(function, old, new)


def skip(owner: Any, name: str) -> Plant:
    return lambda taps: taps.replace(owner, name, lambda *_, **__: None)


async def mirrored(sites: Sites, **options: Any) -> None:
    """The source gets one file, which the mirror has when this returns."""
    async with sites.a.client() as client:
        await write(client, b"file", DATA)
    await sites.b.follow(**options)
    await sites.until(lambda: sites.b.site.landed)


async def refusal(work: Awaitable[object]) -> Failure:
    with pytest.raises(Failure) as caught:
        await work
    return caught.value


async def codes(site: SimSite) -> set[str]:
    return {finding.code for finding in mirror_health.of_site(await site.status())}


def destroy_replicas(site: SimSite, handle: int) -> None:
    for server in site.cluster.storing:
        media = site.world.disk(server)
        for path in media.files("/disk-"):
            if "/replicas/" in path and path.endswith(f"{handle:016x}"):
                media.flip_bit(path, DATA_OFFSET)


async def first_handle(site: SimSite, path: bytes) -> int:
    async with site.client() as client:
        return (await client.chunk_map(await inode_at(client, path), 0, 1)).chunks[0].handle


# -- M1


@rule(
    send_only_recorded_rows=edit(marks._changed, "elif old.table == INODES", "elif not old.table"),
    keep_removed_inodes=edit(marks._difference, "(INODES, DENTRIES, DIRINDEX)", "(DENTRIES,)"),
)
async def m1_states_travel_with_their_numbers(sites: Sites) -> None:
    await mirrored(sites)
    async with sites.a.client() as client:
        await make_directory(client, b"tree")
        for number in range(5):
            await write(client, b"tree/%d" % number, content(number, 100_000))
        await sites.until_current()
        before = sites.link_bytes
        await client.perform(ops.Rename(1, b"tree", 1, b"moved", 0, ROOT))
        await client.perform(ops.Unlink(1, b"file", ROOT))
        new = await write(client, b"file", b"the same name, and a number reserved long ago")
    await sites.must_be_equal(40)
    assert sites.link_bytes - before < 10 << 10
    async with sites.b.client() as client:
        assert await inode_at(client, b"file") == new


# -- M2


def land_slowly(sites: Sites) -> None:
    """One row at a time, and each command of the leader takes a moment."""

    async def slowly(commit: Callable[..., Any], keeper: SiteKeeper, command: object) -> Any:
        await sites.clock.sleep(0.05)
        return await commit(keeper, command)

    sites.taps.replace(follower, "ROWS_AT_ONCE", 1)
    sites.taps.around(SiteKeeper, "commit", slowly)


@rule(
    answer_during_a_landing=skip(records, "must_be_whole"),
    land_without_a_recall=edit(follower.Follower._land, "for one in inodes if", "for one in () if"),
)
async def m2_nobody_sees_half_a_round(sites: Sites) -> None:
    """The source changes the last file first. So whoever sees the first one changed sees all."""
    names = [b"%d" % number for number in range(20)]
    land_slowly(sites)
    async with sites.a.client() as client:
        inodes = [await write(client, name, b"") for name in names]
        await mirrored(sites)

        async def watch() -> None:
            async with sites.b.client("reader") as reader:
                await reader.attributes(inodes[-1])
                await sites.until(lambda: sites.b.site.is_landing)
                while (await reader.attributes(inodes[0])).mode & 0o777 != 0o600:
                    await sites.clock.sleep(0.01)
                    assert sites.clock.monotonic() < until_s
                assert (await reader.attributes(inodes[-1])).mode & 0o777 == 0o600

        until_s = sites.clock.monotonic() + 30
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            await sites.clock.sleep(1)
            for inode in reversed(inodes):
                await client.perform(ops.SetAttributes(inode, ROOT, mode=0o600))
            await client.commit()


@rule(stop_landing_with_the_leader=edit(follower.Follower.work, "site.is_landing", "False"))
async def m2_the_next_leader_finishes_a_landing(sites: Sites) -> None:
    land_slowly(sites)
    async with sites.a.client() as client:
        for number in range(20):
            await write(client, b"%d" % number, DATA[:20_000])
    await sites.b.follow()
    await sites.until(lambda: sites.b.site.is_landing)
    sites.b.cluster.check_invariants()  # as of a dump
    sites.b.crash(leader := sites.b.cluster.leader())
    sites.world.restart(leader)
    await sites.must_be_equal(40)


@rule(stage_without_a_reference=edit(staging.stage_extent, "command.handle, 1)", "0, 1)"))
async def m2_a_staged_extent_keeps_its_chunk(sites: Sites) -> None:
    """The file that has the chunk goes first, and its clone lands after it."""
    sites.taps.replace(follower, "ROWS_AT_ONCE", 1)
    await mirrored(sites)
    before = sites.link_bytes
    async with sites.a.client() as client:
        old = await client.open_file(await inode_at(client, b"file"), ROOT, write=True)
        new = await client.create_file(ops.Create(1, b"clone", 0o644, True, ROOT))
        assert await new.clone(old, 0, 0, len(DATA)) == len(DATA)
        await client.perform(ops.SetAttributes(old.inode, ROOT, size_bytes=0))
        await old.close()
        await new.close()
    await sites.must_be_equal(40)
    assert sites.link_bytes - before < 10 << 10


@rule(land_with_linked_quotas=skip(landing, "_unlink_quotas"))
async def m2_quotas_change_places(sites: Sites) -> None:
    sites.taps.replace(follower, "ROWS_AT_ONCE", 1)
    limit = partial(ops.SetQuota, bytes_max=0, caller=ROOT)
    async with sites.a.client() as client:
        outer, inner = [await make_directory(client, path) for path in (b"x", b"x/y")]
        for inode in (outer, inner):
            await client.perform(limit(inode, 10, state=ops.QuotaState.IN_FORCE))
            await client.perform(ops.InheritQuota(inode, 0, 100))
        await mirrored(sites)
        assert quota_use.find(sites.b.tables, inner).above == outer
        for inode in (outer, inner):
            await client.perform(limit(inode, 0, state=ops.QuotaState.REMOVING))
        await client.perform(ops.Rename(outer, b"y", 1, b"y", 0, ROOT))
        await client.perform(ops.Rename(1, b"x", inner, b"x", 0, ROOT))
        for inode in (inner, outer):
            await client.perform(limit(inode, 7, state=ops.QuotaState.IN_FORCE))
            await client.perform(ops.InheritQuota(inode, 0, 100))
    await sites.must_be_equal(40)
    for inode in (outer, inner):
        assert quota_use.find(sites.b.tables, inode) == quota_use.find(sites.a.tables, inode)


# -- M3


@rule(
    send_whole_chunks=edit(chunks.Extents._stage_as_planned, "if plan.similar else", "if 0 else"),
    forget_the_former_file=edit(staging.stage_rows, "if own and value and", "if 0 and value and"),
)
async def m3_only_changed_blocks_travel(sites: Sites) -> None:
    await mirrored(sites)
    await sites.b.take_snapshot(b"before")
    async with sites.a.client() as client:
        for is_replaced in (False, True):
            before = sites.link_bytes
            if is_replaced:  # as editors and rsync do
                await write(client, b"new", (await read(client, b"file"))[:-1] + b"!")
                await client.perform(ops.Rename(1, b"new", 1, b"file", 0, ROOT))
            else:
                await write(client, b"file", content(2, 4096), 200_000)
            await client.commit()
            await sites.must_be_equal(40)
            assert sites.link_bytes - before < 100 << 10
    async with sites.b.client() as client:
        assert await read(client, b".snapshots/before/file") == DATA


@rule(
    trust_equal_checksums=edit(chunks.Extents._equal_blocks, "answer.data == digest", "answer"),
    trust_the_sources_blocks=edit(chunks.Extents._fetch, "0) != expected", "0) == b''"),
)
async def m3_a_forged_checksum_lands_nothing(sites: Sites) -> None:
    """The source's table stays that of the first bytes, as if the new ones had its checksums."""
    tables: list[Any] = []

    async def first_table(table: Callable[..., Any], serving: Serving, message: Any) -> Any:
        tables.append(await table(serving, message))
        return tables[0]

    sites.taps.around(Serving, "_table", first_table)
    sites.a.restart_link()
    await mirrored(sites)
    landed = sites.b.site.landed
    async with sites.a.client() as client:
        await write(client, b"file", b"other bytes")
    await sites.until_problem(sites.b, "do not match their checksums", 30)
    assert sites.b.site.landed == landed


@rule(
    wait_for_a_lost_chunk=edit(chunks.Extents._stage, "self._patience_s", "1e9"),
    lose_without_a_snapshot=edit(follower.Follower._note_progress, "if message.lost", "if 0"),
)
async def m3_a_chunk_that_the_source_has_lost(sites: Sites) -> None:
    sites.taps.replace(chunks, "UNREADABLE_S", 15)
    await mirrored(sites)
    await sites.b.ask(PauseMirror(True))
    await sites.clock.sleep(3)
    async with sites.a.client() as client:
        await write(client, b"file", content(2, MIB))
        await write(client, b"other", DATA)
    destroy_replicas(sites.a, await first_handle(sites.a, b"file"))
    await sites.b.ask(PauseMirror(False))
    await sites.until_problem(sites.b, "the source cannot read a chunk")
    await sites.until_current(200)
    assert len(sites.b.snapshot_names()) == 1
    (kept,) = sites.b.snapshot_names()
    assert "MIRROR_LOST_CHUNKS" in await codes(sites.b)
    await sites.a.ask(Demote())
    await sites.until(lambda: sites.b.site.landed.is_last)
    assert "the mirror lacks data" in (await refusal(sites.b.ask(Promote()))).message
    async with sites.b.client() as client:
        assert await read(client, b"other") == await read(client, b".snapshots/%s/file" % kept)
        assert (await refusal(read(client, b"file"))).errno == errno.EIO


# -- M4


def _writable(taps: Taps) -> None:
    taps.replace(records, "is_mirror", lambda tables: False)


@rule(let_root_write=_writable)
async def m4_a_mirror_refuses_all_changes(sites: Sites) -> None:
    await mirrored(sites)
    async with sites.b.client() as client:
        inode = await inode_at(client, b"file")
        for change in (
            partial(make_directory, client, b"new"),
            partial(write, client, b"file", b"x"),
            partial(client.open_file, inode, ROOT, write=True),
            partial(client.perform, ops.Unlink(1, b"file", ROOT)),
            partial(client.perform, ops.SetAttributes(inode, ROOT, size_bytes=0)),
            partial(client.perform, ops.SetQuota(1, 1, 1, ops.QuotaState.IN_FORCE, ROOT)),
        ):
            assert (await refusal(change())).errno == errno.EROFS
        assert not sites.b.cluster.leadership().leases.table.owned
    await sites.must_be_equal()


@rule(demote_beside_owners=edit(roles.Roles._make_read_only, "while leases.table.owned", "if 0"))
async def m4_a_switch_over_takes_along_what_is_not_synced(sites: Sites) -> None:
    await mirrored(sites)
    assert "`dfs mirror demote` there" in (await refusal(sites.b.ask(Promote()))).message
    async with sites.a.client("mount", hard=True) as client:
        file = await client.create_file(ops.Create(1, b"unsynced", 0o644, True, ROOT))
        await file.write(0, DATA[:100_000])
        began_s, before = sites.clock.monotonic(), sites.link_bytes
        await sites.a.ask(Demote())
        assert (await refusal(file.write(0, b"late"))).errno == errno.EROFS
        await file.close()
    assert "at the other one" in (await refusal(sites.a.ask(Promote()))).message
    await sites.until(lambda: sites.b.site.landed.is_last)
    await sites.b.ask(Promote())
    assert sites.clock.monotonic() - began_s < 10
    async with sites.b.client() as client:
        assert await read(client, b"unsynced") == DATA[:100_000]
        await write(client, b"file", b"written at the other site")
    await sites.must_be_equal()
    assert (sites.a.site.role, sites.a.site.is_demoted) == (Role.MIRROR, False)
    assert sites.link_bytes - before < 200_000


def withhold_only_ownership(taps: Taps) -> None:
    taps.edit(Leases.is_busy, "self._withholds or ", "")
    taps.edit(Leases.may_own, "return not ", "return not self._withholds and not ")


@rule(grant_during_a_demotion=withhold_only_ownership)
async def m4_a_demotion_loses_nothing_of_a_busy_mount(sites: Sites) -> None:
    """An answer that grants a directory again must not cross its recall."""
    await mirrored(sites)
    for source_site, mirror_site in ((sites.a, sites.b), (sites.b, sites.a)) * 2:
        made = list[bytes]()

        async def keep_creating(client: Any, made: list[bytes] = made) -> None:
            with ignoring(errno.EROFS):
                while True:
                    name = sites.world.env("names").random.token(8).hex().encode()
                    await make_directory(client, name)
                    made.append(b"/" + name)
                    await client.shared.rows.fetch((Wanted(1, own=True),))

        async with source_site.client("mount", hard=True) as client:
            async with trio.open_nursery() as nursery:
                for _ in range(3):
                    nursery.start_soon(keep_creating, client)
                await source_site.ask(Demote())
            await client.commit()
            assert not client.shared.meter.lost_sessions
        await sites.until(lambda site=mirror_site: site.site.landed.is_last)
        await mirror_site.ask(Promote())
        assert made
        assert set(made) <= set(await mirror_site.files())
        await sites.until_current()


# -- M5


def with_rows(sites: Sites, change: Callable[[bytes, bytes | None], list[Any]]) -> None:
    """The source sends other rows from now on."""

    async def rows(read_rows: Callable[..., Any], serving: Serving, message: Any) -> Any:
        page = await read_rows(serving, message)
        return replace(page, rows=tuple(new for row in page.rows for new in change(*row)))

    sites.taps.around(Serving, "_rows", rows)
    sites.a.restart_link()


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
    sites.taps.replace(Retention, "_is_due", lambda self: True)
    short_of_space(sites, sites.b)
    await sites.clock.sleep(12)
    assert len(sites.b.snapshot_names()) == 4


# -- M6, M7


def short_of_space(sites: Sites, site: SimSite) -> list[bool]:
    """The site lacks space until the list is emptied."""
    is_short = [True]

    def shortage(real: Callable[..., Any], limits: TrashLimits) -> Eviction | None:
        is_meant = is_short and limits is site.cluster.leadership().trash.limits
        return Eviction.MASTERS_FULL if is_meant else real(limits)

    sites.taps.around(TrashLimits, "shortage", shortage)
    return is_short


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
    other = SimSite.new(sites.world, sites.directory, "c", "b", masters=1)
    await other.start()
    for site, seed in ((sites.a, 1), (other, 2)):
        async with site.client() as client:
            await write(client, b"file", content(seed, 100_000))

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
