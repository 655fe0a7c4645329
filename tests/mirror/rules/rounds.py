"""M1 to M4: what a round carries, how it lands, and that nothing else changes a mirror."""

import errno
from collections.abc import Callable
from functools import partial
from typing import Any

import trio

from dfs.client.masters import leader
from dfs.config import ClientLimits
from dfs.errors import ignoring
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.messages.mirror import Demote, PauseMirror, Promote, Role
from dfs.messages.rows import Wanted
from dfs.mirror import chunks
from dfs.mirror.serving import Serving
from master.leases.leases import Leases
from master.mirror import follower, roles
from master.mirror import reading as marks
from master.state.mirror import landing, records, staging
from master.state.quotas import quota_use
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
    skip,
)
from tests.mirror.sites import MIB, Sites, inode_at, make_directory, read, write
from tests.simulation.taps import Taps
from tests.support.scenarios import content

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


@rule(give_up_during_a_landing=lambda taps: taps.replace(leader, "LANDING", "never"))
async def m2_readers_wait_for_a_landing_of_minutes(sites: Sites) -> None:
    await mirrored(sites)
    land_slowly(sites, 10)
    async with sites.b.client("mount", hard=True) as reader:
        async with sites.a.client() as client:
            for number in range(4):
                await write(client, b"%d" % number, b"new")
        await sites.until(lambda: sites.b.site.is_landing)
        began_s = sites.clock.monotonic()
        assert await read(reader, b"3") == b"new"
        assert sites.clock.monotonic() - began_s > 2 * ClientLimits.retry_for_s
        assert not reader.shared.meter.lost_sessions


@rule(stop_landing_with_the_leader=edit(follower.Follower.work, "site.is_landing", "False"))
async def m2_the_next_leader_finishes_a_landing(sites: Sites) -> None:
    land_slowly(sites)
    async with sites.a.client() as client:
        for number in range(20):
            await write(client, b"%d" % number, DATA[:20_000])
    await sites.b.follow()
    await sites.until(lambda: sites.b.site.is_landing)
    sites.b.cluster.check_invariants()  # as of a dump
    sites.b.crash(node := sites.b.cluster.leader())
    sites.world.restart(node)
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
                sites.a.crash(sites.a.link)  # a round that saw the temporary name would copy it all
                await write(client, b"new", (await read(client, b"file"))[:-1] + b"!")
                await client.perform(ops.Rename(1, b"new", 1, b"file", 0, ROOT))
                await client.commit()
                sites.a.restart_link()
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


@rule(stage_a_chunk_late=lambda taps: taps.replace(chunks, "STAGE_WITHIN_S", 1e9))
async def m3_a_process_stalls_before_it_stages_a_chunk(sites: Sites) -> None:
    """Meanwhile the chunkservers delete the replicas, which no master knows."""
    stalls_s = [100]

    async def stall(write: Callable[..., Any], *arguments: Any) -> Any:
        written = await write(*arguments)
        await sites.clock.sleep(stalls_s.pop() if stalls_s else 0)
        return written

    sites.taps.around(chunks._Builder, "write", stall)
    await mirrored(sites)
    await sites.must_be_equal()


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
                while not made:
                    await sites.world.clock.sleep(0.001)
                await source_site.ask(Demote())
            await client.commit()
            assert not client.shared.meter.lost_sessions
        await sites.until(lambda site=mirror_site: site.site.landed.is_last)
        await mirror_site.ask(Promote())
        assert set(made) <= set(await mirror_site.files())
        await sites.until_current()
