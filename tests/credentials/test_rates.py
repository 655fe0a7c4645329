"""Rate limits slow a credential's clients down together, and cause no errors."""

from contextlib import suppress

import trio

from dfs.errors import THROTTLED, Failure
from dfs.layout import CHUNK_BYTES
from dfs.messages.chunks import Clearing, ReadChunk
from dfs.messages.common import ROOT
from dfs.messages.credentials import LimitCredential, RateLimits
from dfs.messages.metadata import OpenSession, RegisterOpens, StatFs
from dfs.messages.operations import MakeDirectory
from dfs.rules.levels import OURS
from tests.credentials.tenant import play, refusal, send
from tests.support.scenarios import content, read_file, write_file
from tests.support.sim_credentials import limited_client
from tests.support.sim_snapshots import take

MIB = 1 << 20


def test_clients_share_the_requests_of_their_credential(tmp_path):
    async def make_many(client, name):
        top = await client.perform(MakeDirectory(client.root_inode, name, 0o755, ROOT))
        for number in range(150):
            await client.perform(MakeDirectory(top.inode, b"%d" % number, 0o755, ROOT))
        await client.commit()

    async def scenario(t):
        began = t.clock.monotonic()
        async with (
            limited_client(t.cluster, "build", "second") as second,
            trio.open_nursery() as both,
        ):
            both.start_soon(make_many, t.client, b"a")
            both.start_soon(make_many, second, b"b")
            await t.clock.sleep(1)
            await take(t.admin, b"meanwhile")
        assert 300 / 50 - 1 < t.clock.monotonic() - began < 300 / 50 + 3
        await refusal(t.admin.cluster_call(LimitCredential("build", RateLimits(1))), "lowest limit")
        await t.admin.cluster_call(LimitCredential("build", RateLimits()))
        began = t.clock.monotonic()
        await make_many(t.client, b"c")
        assert t.clock.monotonic() - began < 1

    play(tmp_path, scenario, limits=RateLimits(requests_per_s=50))


def test_a_burst_beyond_the_limit_is_refused(tmp_path):
    async def scenario(t):
        master, refused = await t.dial(), []

        async def ask():
            try:
                await send(master, StatFs(t.credential.volume))
            except Failure as failure:
                refused.append(failure.detail)

        async with trio.open_nursery() as nursery:
            for _ in range(200):
                nursery.start_soon(ask)
        assert set(refused) == {THROTTLED}
        assert 175 <= len(refused) < 190

    play(tmp_path, scenario, limits=RateLimits(requests_per_s=20))


def test_the_limit_on_bytes_holds_for_all_servers_together(tmp_path):
    data = content(1, 2 * MIB)
    names = [b"%d" % number for number in range(6)]

    async def check(client, name):
        assert await read_file(client, name) == data

    async def scenario(t):
        began = t.clock.monotonic()
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(write_file, t.client, name, data)
            await t.clock.sleep(3)
            await take(t.admin, b"meanwhile")
        async with (
            limited_client(t.cluster, "build", "reader") as reader,
            trio.open_nursery() as nursery,
        ):
            for name in names:
                nursery.start_soon(check, reader, name)
        assert 18 < t.clock.monotonic() - began < 36  # for 24 MiB

    play(tmp_path, scenario, limits=RateLimits(bytes_per_s=MIB))


def test_a_new_limit_lets_clients_send_what_they_have_buffered(tmp_path):
    async def make(client, numbers):
        for number in numbers:
            await client.perform(MakeDirectory(client.root_inode, b"%d" % number, 0o755, ROOT))
        await client.commit()

    async def scenario(t):
        await t.admin.cluster_call(LimitCredential("build", RateLimits(requests_per_s=10)))
        began = t.clock.monotonic()
        await make(t.client, range(200))  # it has not heard of the limit yet
        await make(t.client, [200])
        assert t.clock.monotonic() - began < 2
        await t.clock.sleep(10)
        began = t.clock.monotonic()
        await make(t.client, range(300, 340))
        assert t.clock.monotonic() - began > 3

    play(tmp_path, scenario)


def test_a_throttled_call_ends_but_an_answered_write_waits(tmp_path, expected_logs):
    expected_logs("rate limit|wait")

    async def scenario(t):
        t.client.shared.hard = False
        inode = await write_file(t.client, b"file", bytes(70_000), sync=True)
        (chunk,) = (await t.client.chunk_map(inode, 0, 1)).chunks
        address = chunk.replicas[0].address
        read = ReadChunk(chunk.handle, chunk.version, 0, CHUNK_BYTES, None, chunk.token)
        with suppress(Failure):  # it uses up the allowance of minutes
            await send(await t.dial(address), read)
        file = await t.client.open_file(inode, ROOT, write=True)
        await file.write(0, b"answered")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(file.sync)
            await refusal(t.client.shared.pool.call(address, read, timeout_s=5), "rate limit")
            await t.clock.sleep(3)
            await t.admin.cluster_call(LimitCredential("build", RateLimits()))
        assert t.client.shared.meter.failed_writes
        await file.close()
        async with limited_client(t.cluster, "build", "reader") as reader:
            assert (await read_file(reader, b"file")).startswith(b"answered")

    play(tmp_path, scenario, limits=RateLimits(bytes_per_s=MIB))


def test_a_flood_of_heartbeats_or_reports_is_refused_and_spares_other_sessions(tmp_path):
    async def scenario(t):
        master = await t.dial()
        session = (await send(master, OpenSession("flood", OURS))).session

        async def flood(reports: bool):
            for number in range(1, 1000):
                await send(master, RegisterOpens(session, (), number * reports, release=OURS))

        for reports in (True, False):
            await refusal(flood(reports), "rate limit")
        await send(master, RegisterOpens(t.client.session, (), release=OURS))

    play(tmp_path, scenario, limits=RateLimits(requests_per_s=10))


def test_fallocate_counts_and_holds_up_no_other_client(tmp_path):
    size_bytes = 192 * MIB

    async def scenario(t):
        inode = await write_file(t.client, b"file", b"", sync=True)
        file = await t.client.open_file(inode, ROOT, write=True)

        async def allocate():
            await file.clear(5, size_bytes - 5, Clearing.ROOM, grows=True)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(allocate)
            await t.clock.sleep(1)
            assert 0 < (await t.admin.attributes(inode)).size_bytes < size_bytes
        await file.close()
        found = await t.admin.attributes(inode)
        assert (found.size_bytes, found.allocated_bytes) == (size_bytes, size_bytes)

    play(tmp_path, scenario, limits=RateLimits(bytes_per_s=MIB))
