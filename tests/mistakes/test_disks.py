"""Disks that are not mounted, are mounted late, are added, or are slow."""

import json
from pathlib import Path

import pytest

from dfs.admin.health.findings import Health
from dfs.config import ChunkserverLimits
from dfs.messages.cluster import AcceptDisk
from dfs.messages.common import ROOT
from dfs.runtime import DiskSpace
from tests.conftest import ExpectedLogs
from tests.mistakes.site import Site, at_site
from tests.simulation.world.disk import SimDisk
from tests.support.scenarios import content, read_file, write_file

NODE, A, B = "chunkserver-1", "/disk-a", "/disk-b"
FILES = {b"%d" % n: content(n, 70_000) for n in range(6)}


@pytest.fixture(autouse=True)
def _mistakes_are_logged(expected_logs: ExpectedLogs) -> None:
    expected_logs("chunkserver|chunk ")


def missing(health: Health) -> int:
    return sum(finding.code == "DISK_MISSING" for finding in health.findings)


async def fill(site: Site, files: dict[bytes, bytes] = FILES) -> None:
    async with site.client() as client:
        for name, data in files.items():
            await write_file(client, name, data, sync=True)


async def check(site: Site, files: dict[bytes, bytes] = FILES) -> None:
    assert await site.until_redundant(120)
    await site.until_safe()
    async with site.client() as client:
        for name, data in files.items():
            assert await read_file(client, name) == data
            await site.check_replicas(
                client, (await client.lookup(client.root_inode, name)).inode, 1
            )


def restart_without(site: Site, name: str, *paths: str) -> None:
    site.world.crash(name)
    for path in paths:
        site.unmount(name, path)
    site.world.restart(name)


@pytest.mark.parametrize("late", [(A,), (A, B)], ids=["one disk", "all disks"])
def test_a_disk_that_mounts_late_is_taken_up_and_brought_up_to_date(
    tmp_path: Path, late: tuple[str, ...]
) -> None:
    async def scenario(site: Site) -> None:
        await fill(site)
        restart_without(site, NODE, *late)
        await site.until(lambda health: missing(health) == len(late))
        process, changed = site.storing[NODE], {name: data[::-1] for name, data in FILES.items()}
        async with site.client() as client:
            for name, data in changed.items():
                inode = (await client.lookup(client.root_inode, name)).inode
                file = await client.open_file(inode, ROOT, write=True)
                await file.write(0, data)
                await file.sync()
                await file.close()
        await site.wait(10)
        for path in late:
            assert not site.world.disk(NODE).exists(path)
            site.mount(NODE, path)
        await check(site, changed)
        assert site.storing[NODE] is process

    at_site(tmp_path, scenario, masters=1)


def test_nothing_is_lost_when_the_disks_of_all_servers_mount_late(tmp_path: Path) -> None:
    async def scenario(site: Site) -> None:
        await fill(site)
        for name in list(site.storing):
            restart_without(site, name, A)
        await site.until(lambda health: missing(health) == 3)
        for name in site.storing:
            await site.wait(5)
            site.mount(name, A)
        await check(site)

    at_site(tmp_path, scenario, masters=1)


def test_accepting_one_disk_does_not_accept_another_or_the_next(tmp_path: Path) -> None:
    async def scenario(site: Site) -> None:
        await fill(site)
        restart_without(site, NODE, A, B)
        await site.until(lambda health: missing(health) == 2)
        await site.call(AcceptDisk(1, A))
        site.world.restart(NODE)
        await site.wait(5)
        assert missing(await site.status()) == 1
        await site.call(AcceptDisk(1, B))
        await check(site)
        restart_without(site, NODE, A)
        await site.until(lambda health: missing(health) == 1)

    at_site(tmp_path, scenario, masters=1)


def test_an_added_disk_needs_no_acceptance_even_after_one_was_taken_out(tmp_path: Path) -> None:
    async def scenario(site: Site) -> None:
        for paths in ((A,), (A, "/disk-c")):
            site.restart(NODE, data_dirs=paths)
            await site.wait(3)
        assert not (await site.status()).findings
        assert site.world.disk(NODE).exists("/disk-c/identity.json")

    at_site(tmp_path, scenario, masters=1)


def test_the_wrong_disk_that_mounts_late_is_named_and_left_alone(tmp_path: Path) -> None:
    async def scenario(site: Site) -> None:
        restart_without(site, NODE, A)
        await site.wait(2)
        site.copy_disk("chunkserver-2", NODE, A)
        await site.until(lambda health: "belongs to chunkserver 2" in str(health.findings))
        media = site.world.disk(NODE)
        assert json.loads(media.inode(f"{A}/identity.json").read_all())["server"] == 2
        site.world.env(NODE).disk.sync_directory("/")
        media.wipe(A)
        site.mount(NODE, A)
        await site.until_safe()

    at_site(tmp_path, scenario, masters=1)


def test_a_new_disk_beside_a_full_one_is_filled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = {b"%d" % n: content(n, 200_000) for n in range(16)}
    limits, total_bytes = ChunkserverLimits(reserve_bytes=1), 3_450_000

    def replicas_on(disk: SimDisk, path: str) -> int:
        return len(disk._media.files(f"{path}/replicas/"))

    def space(disk: SimDisk, path: str) -> DiskSpace:
        used_bytes = sum(disk._media.inode(name).used_bytes for name in disk._media.files(path))
        return DiskSpace(total_bytes, total_bytes - used_bytes)

    async def scenario(site: Site) -> None:
        site.restart(NODE, data_dirs=(A,), limits=limits)
        await site.wait(3)
        await fill(site, files)
        usual = SimDisk.space
        monkeypatch.setattr(
            SimDisk, "space", lambda d, path: (space if d._env.name == NODE else usual)(d, path)
        )
        await site.until(lambda health: "% full" in str(health.findings))
        site.restart(NODE, data_dirs=(A, "/disk-c"), limits=limits)
        await site.wait(25)
        disk = site.world.env(NODE).disk
        assert abs(replicas_on(disk, A) - replicas_on(disk, "/disk-c")) <= 2
        moved_bytes = site.storing[NODE].store.repair_bytes
        await site.wait(30)
        assert site.storing[NODE].store.repair_bytes == moved_bytes
        await check(site, files)

    at_site(tmp_path, scenario, masters=1)


def test_a_slow_server_gets_no_new_chunks_until_it_is_fast_again(tmp_path: Path) -> None:
    async def scenario(site: Site) -> None:
        site.world.disk(NODE).sync_delay_s = 0.7
        await site.until(lambda health: len(health.findings) == 2)
        await fill(site, {b"%d" % n: FILES[b"0"] for n in range(10)})
        assert not site.replicas(1)
        site.world.disk(NODE).sync_delay_s = 0.0
        await site.until(lambda health: not health.findings)
        await fill(site, {b"again %d" % n: FILES[b"0"] for n in range(10)})
        assert site.replicas(1)

    at_site(tmp_path, scenario, masters=1, chunkservers=5)
