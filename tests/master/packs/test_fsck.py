"""`dfs fsck` on simulated clusters with packs."""

import dataclasses

import pytest
import trio
from msgspec.structs import replace

from dfs.cli.operators.fsck_client import Checks
from dfs.client import classes, snapshots
from dfs.messages.classes import NEVER
from dfs.messages.common import ROOT
from dfs.net.rpc.codec import encode
from dfs.rules.chunk.checksums import piece_checksums
from dfs.rules.namespace.records import encode_blob, key, key2
from master.check.state import check_state
from master.leases.dry_run import Scratch
from master.packs.jobs import Jobs
from master.scanning.findings import Found
from master.state import queries
from master.state.commands import CommandBatch
from master.state.machine import StateMachine
from master.state.packs import pack_rows
from master.tables import CHUNKS, SETTINGS
from tests.simulation.cluster import KEYS_DIR
from tests.support.scenarios import content
from tests.support.sim_packs import Packs, simulate

NOISE = "chunkserver-|dfs.client|did not delete"


async def two_files(p: Packs, k: int = 2, m: int = 2) -> int:
    """Pack two files that share a pack. Returns the inode of the first."""
    await p.change(k=k, m=m)
    inode = await p.write(b"a", content(1, 70_000))
    await p.write(b"b", content(2, 20_000))
    await p.apply()
    return inode


async def found(p: Packs, **options) -> list[tuple[str, bytes]]:
    checked = await p.cluster.fsck(p.client, **options)
    assert not checked.progress.problem
    return sorted({(finding.kind, finding.path) for finding in checked.findings})


def test_damaged_rows_are_found_and_what_follows_from_others_is_repaired(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await two_files(p)
        assert await found(p, deep=True) == []
        [pack] = p.packs()
        at, handle = (
            pack_rows.PACKS + key(pack.number),
            next(pack_rows.users(p.tables, pack.number))[0],
        )
        use = pack_rows.USES + key2(pack.number, handle)
        hook = pack_rows.hook_keys(handle, queries.chunk_by_handle(p.tables, handle).packing)[0]
        piece = queries.chunk_by_handle(p.tables, pack.body.handles[1])

        def row(**changes) -> bytes:
            return encode_blob(encode(replace(pack, **changes)))

        moved = dataclasses.replace(piece, index=0, references=0).encode()
        for table, place, value, kind, is_mended in (
            (SETTINGS, use, None, "pack-index", True),
            (SETTINGS, use, b"\1x", "pack-index", True),
            (SETTINGS, hook, None, "pack-index", True),
            (SETTINGS, hook[:-1] + b"\0", b"\1", "pack-index", True),
            (SETTINGS, at, row(users=7), "reference-count", True),
            (SETTINGS, at, row(dead=1, is_counted=True), "reference-count", True),
            (CHUNKS, key(piece.handle), moved, "pack-index", True),
            (SETTINGS, at, None, "lost-chunk", False),
            (SETTINGS, at, b"\1junk", "lost-chunk", False),
            (SETTINGS, at, row(items=bytes(4)), "lost-chunk", False),
            (SETTINGS, at, row(storage_class=99), "no-class", False),
            (SETTINGS, pack_rows.USES + b"x", b"\1", "unreadable-record", False),
            (CHUNKS, key(handle), None, "pack-record", False),
        ):
            tables = Scratch(p.tables)
            tables.put(table, place, value)
            findings = [event for event in check_state(tables) if isinstance(event, Found)]
            assert kind in [finding.kind for finding in findings], (place, findings)
            remedies = tuple(encode(f.remedy) for f in findings if f.remedy)
            StateMachine(tables).apply(encode(CommandBatch(0, remedies)))
            left = [event for event in check_state(tables) if isinstance(event, Found)]
            assert is_mended == (not left), (place, left)

    simulate(tmp_path, 4, scenario)


def test_files_are_lost_only_when_more_than_m_servers_are(tmp_path, expected_logs) -> None:
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        inode = await two_files(p)
        await snapshots.create(p.client, b"kept")
        await p.remove(b"b")
        for server in (1, 2):
            p.world.crash(f"chunkserver-{server}")
        await p.world.clock.sleep(10)
        degraded = [("too-few-copies", b""), ("unreachable-replica", b"")]
        assert await found(p, inode=inode) == degraded
        p.world.crash("chunkserver-3")
        await p.world.clock.sleep(10)
        checked = await p.cluster.fsck(p.client)
        assert {f.path for f in checked.findings if f.kind == "lost-chunk"} == {
            b"/a",
            b"/.snapshots/kept/b",
        }
        assert not any(f.mend for f in checked.findings)
        p.world.restart("chunkserver-3")

    simulate(tmp_path, 4, scenario)


@pytest.mark.parametrize("code", [(2, 2), (0, 0)])
def test_a_wrong_piece_or_copy_with_valid_checksums_is_made_anew(
    tmp_path, expected_logs, code
) -> None:
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        await two_files(p, *code)
        [pack] = p.packs()
        for server, handle in zip(p.servers(pack)[:2], pack.body.handles * 2, strict=False):
            store = p.cluster.storing[f"chunkserver-{server}"].store
            await store.write(store.find(handle), 0, b"wrong", piece_checksums(b"wrong", 0))
            await store.syncs.sync(handle, clean=True)
            if pack.body.m:
                break
        assert await found(p) == []
        checked = await p.cluster.fsck(p.client, deep=True)
        assert {f.kind for f in checked.findings} == {"differing-replica"}
        await Checks(p.world.env("fsck"), p.client).repair(
            checked, checked.findings, lambda _: None
        )
        await p.world.clock.sleep(15)
        assert await found(p, deep=True) == []

    simulate(tmp_path, 5, scenario)


def test_the_files_of_a_class_without_its_key_or_its_objects_are_named(
    tmp_path, expected_logs
) -> None:
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        outside = await p.put_bucket("cold")
        p.put_key("secret")
        far = await p.create("far", key="secret", bucket="cold")
        await p.write(b"plain", content(1, 20_000))
        await classes.set_class(p.client, p.client.root_inode, far.number, ROOT)
        await p.write(b"hidden", content(2, 20_000))
        await p.apply()
        assert await found(p, deep=True) == []
        objects, outside.objects = (
            outside.objects,
            {name: data for name, data in outside.objects.items() if name.endswith("cluster")},
        )
        assert await found(p, deep=True) == [("differing-replica", b""), ("lost-chunk", b"/hidden")]
        outside.objects = objects
        for server in p.cluster.chunkservers:
            p.world.env(f"chunkserver-{server}").disk.unlink(f"{KEYS_DIR}/secret.key")
        await p.world.clock.sleep(12)
        assert await found(p) == [("lost-chunk", b"/hidden")]
        p.put_key("secret")
        await p.world.clock.sleep(12)

    simulate(tmp_path, 3, scenario)


def test_jobs_in_progress_are_no_findings(tmp_path, monkeypatch) -> None:
    async def scenario(p: Packs) -> None:
        commit, checked, turn = Jobs.commit, {}, trio.Lock()

        async def check_first(self: Jobs, job, command) -> None:
            async with turn:
                checked[type(command).__name__] = await found(p, deep=True)
            await commit(self, job, command)

        monkeypatch.setattr(Jobs, "commit", check_first)
        await two_files(p)
        await p.change(k=3, m=2)
        await p.until(lambda: p.packs()[0].body.k == 3)
        await p.change(after_s=NEVER)
        await p.apply()
        assert checked == {"CommitPacked": [], "ReplaceBody": [], "CommitUnpacked": []}

    simulate(tmp_path, 5, scenario)
