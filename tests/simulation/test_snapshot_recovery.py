"""Dumps, recovery and `dfs fsck` on a cluster with snapshots."""

from pathlib import Path

import pytest

from dfs.client import Client
from dfs.client import snapshots as managing
from dfs.errors import Failure
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes, Unlink
from dfs.messages.snapshots import Snapshot
from master.scanning.findings import Kind
from master.state import snapshots
from master.state.commands import TakeSnapshot
from tests.client.scene import Scene, pattern, play
from tests.conftest import ExpectedLogs
from tests.support.scenarios import read_file, write_file
from tests.support.sim_recovery import (
    load,
    lose_masters,
    make_dump,
    recovery,
    the_noise_of_lost_masters,
    until_reported,
)
from tests.support.sim_replicas import handle_of, lose_replica, mend, until_settled
from tests.support.sim_snapshots import take

NAMES = (b"same", b"cut", b"overwritten", b"removed", b"copied later", b"cut later")
NEW = pattern(30_000, 99)


async def overwrite(client: Client, name: bytes) -> None:
    inode = (await client.lookup(ROOT_INODE, name)).inode
    file = await client.open_file(inode, ROOT, write=True)
    await file.write(0, NEW)
    await file.flush()
    await file.close()
    await client.commit()


async def resize(client: Client, name: bytes, size_bytes: int) -> None:
    inode = (await client.lookup(ROOT_INODE, name)).inode
    await client.set_attributes(SetAttributes(inode, ROOT, size_bytes=size_bytes))


async def read_all(s: Scene, snapshot: Snapshot, names: dict[bytes, bytes]) -> dict[bytes, bytes]:
    found = {}
    async with s.command("reader") as client:
        for name in names:
            inode = (await client.lookup(snapshot.root, name)).inode
            file = await client.open_file(inode, ROOT, write=False)
            found[name] = bytes(await file.read(0, 1 << 20))
            await file.close()
    return found


def test_snapshots_read_as_before_after_a_recovery(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    the_noise_of_lost_masters(expected_logs)
    old = {name: pattern(100_000, salt) for salt, name in enumerate(NAMES)}
    then = {**old, b"cut": old[b"cut"][:20_000], b"overwritten": NEW + old[b"overwritten"][30_000:]}
    del then[b"removed"]

    async def before_the_loss(s: Scene) -> tuple[Snapshot, Snapshot, bytes, list[bytes]]:
        async with s.command() as client:
            for name, data in old.items():
                await write_file(client, name, data, sync=True)
            first = await take(client, b"first")
            await resize(client, b"cut", 20_000)
            await overwrite(client, b"overwritten")
            await client.perform(Unlink(ROOT_INODE, b"removed", ROOT))
            second, frozen = await take(client, b"second"), s.stored()
            async with s.cluster.leadership().snapshots.turn:  # as if it were being taken
                await s.cluster.leadership().leases.propose(TakeSnapshot(b"hidden", 0, 0))
                dump = await make_dump(s.cluster)
            await overwrite(client, b"copied later")
            await resize(client, b"cut later", 10)
            await overwrite(client, b"cut later")
            await take(client, b"lost")
        return first, second, dump, frozen

    async def main(s: Scene) -> None:
        await s.clock.sleep(3.0)
        first, second, dump, frozen = await before_the_loss(s)
        await lose_masters(s.cluster, 1, disks=True)
        await load(s.cluster, 1, dump)
        tables = s.cluster.leading().tables
        assert snapshots.by_name(tables, b"hidden") is not None
        async with s.command("operator") as client:
            assert (await until_reported(s.cluster, client, 3)).missing_chunks == 0
            assert (await managing.listed(client)).snapshots == (second, first)
            assert await read_all(s, first, old) == old
            await recovery(client, finish=True)
            await s.cluster.until_registered(client, 3)
            for name, data in then.items():  # each has a pending cut now
                assert await read_file(client, name) == data
                await resize(client, name, 200_000)
                await overwrite(client, name)
                assert await read_file(client, name) == NEW + data.ljust(200_000, b"\0")[30_000:]
            await s.clock.sleep(10.0)
            assert [record.name for record in snapshots.up_to(tables)] == [b"second", b"first"]
            await s.cluster.until_clean()
            assert s.stored()[: len(frozen)] == frozen
            assert await read_all(s, first, old) == old
            assert await read_all(s, second, then) == then
            assert (await take(client, b"new")).number > second.number + 2  # not that of "lost"
            assert (await s.cluster.fsck(client, deep=True)).findings == []

    play(tmp_path, main, masters=1)


def test_fsck_names_the_snapshot_that_has_a_lost_replica(tmp_path: Path) -> None:
    async def main(s: Scene) -> None:
        await s.clock.sleep(3.0)
        async with s.command() as client:
            for name in (b"same", b"overwritten"):
                await write_file(client, name, pattern(100_000), sync=True)
            handles = [(await handle_of(client, name))[0] for name in (b"same", b"overwritten")]
            await take(client, b"monday")
            await overwrite(client, b"overwritten")
            for handle in handles:
                await lose_replica(s.cluster, 1, handle)
            checked = await s.cluster.fsck(client)
            past, shared = sorted(checked.findings, key=lambda finding: finding.path)
            assert (shared.kind, shared.path) == (Kind.MISSING_REPLICA, b"/same")
            assert (past.kind, past.path) == (shared.kind, b"/.snapshots/monday/overwritten")
            assert past.text.endswith("only snapshots have it, the newest is 'monday'")
            assert await mend(s.cluster, client, checked) == []
            await until_settled(s.cluster, client, Kind.MISSING_REPLICA)
            assert await s.cluster.until_redundant(60)
            assert (await s.cluster.fsck(client)).findings == []

    play(tmp_path, main)


@pytest.mark.parametrize("is_deleted", [False, True], ids=["chunk is there", "chunk is deleted"])
def test_a_removed_snapshot_that_a_dump_brings_back_has_no_later_bytes(
    tmp_path: Path, expected_logs: ExpectedLogs, is_deleted: bool
) -> None:
    the_noise_of_lost_masters(expected_logs)
    old = {b"file": pattern(100_000)}

    async def main(s: Scene) -> None:
        await s.clock.sleep(3.0)
        async with s.command() as client:
            await write_file(client, b"file", old[b"file"], sync=True)
            removed, dump = await take(client, b"removed"), await make_dump(s.cluster)
            await managing.remove(client, removed)
            await s.clock.sleep(6.0)
            assert (await s.cluster.fsck(client)).findings == []
            handles = []
            for _ in range(2):
                await overwrite(client, b"file")
                handles.append((await handle_of(client, b"file"))[0])
            assert handles[0] == handles[1], "the chunk is copied only once"
            while is_deleted and len(s.stored()) > 1:
                await s.clock.sleep(1.0)
        await lose_masters(s.cluster, 1, disks=True)
        await load(s.cluster, 1, dump)
        async with s.command("operator") as client:
            await until_reported(s.cluster, client, 3)
            await recovery(client, finish=True)
            await s.cluster.until_registered(client, 3)
            if not is_deleted:
                assert await read_all(s, removed, old) == old
                return
            found = (await s.cluster.fsck(client)).findings
            [lost] = [one for one in found if one.kind == Kind.LOST_CHUNK]
            assert lost.path == b"/file"
            with pytest.raises(Failure):
                await read_all(s, removed, old)

    play(tmp_path, main, masters=1)
