"""A client reads replicas on its own machine from their files, and never sees what is outdated."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
import trio

from chunkserver.disk.format import DATA_OFFSET
from dfs.client import Client, OpenFile, classes, open_client
from dfs.client.chunks import local_reads
from dfs.client.chunks.local_reads import READS_BEFORE
from dfs.config import ClientLimits
from dfs.errors import Code, Failure
from dfs.messages.chunks import FindReplica, LoadBlocks, ReadChunk
from dfs.messages.classes import StorageClass
from dfs.messages.common import ROOT
from dfs.rules.levels import HIGHEST
from dfs.runtime.real import RealEnv
from dfs.runtime.real.disk import RealFile
from tests.client.doors import Doors
from tests.client.loopback import LoopbackCluster
from tests.client.scene import Scene, create, pattern, play
from tests.conftest import ExpectedLogs
from tests.simulation.taps import Taps

pytestmark = pytest.mark.usefixtures("abrupt_end")

DATA = pattern(300_000)
# These tests count requests in real time. On a busy machine, hedges and retries would add some.
UNCACHED = ClientLimits(
    cache_bytes=0, read_ahead_bytes=0, hedge_after_s=0.0, read_timeout_s=60.0, data_timeout_s=60.0
)


@dataclass
class Site:
    """A client and its servers on this machine, and a synced file with DATA."""

    cluster: LoopbackCluster
    doors: Doors
    client: Client
    file: OpenFile

    async def read(self, offset: int = 100_000) -> tuple[bytes, int]:
        """4096 bytes of the file, and how many servers were asked for them."""
        before = self.doors.count(ReadChunk)
        got = bytes(await self.file.read(offset, 4096))
        return got, self.doors.count(ReadChunk) - before

    async def come_close(self) -> None:
        """Read until the servers are not asked any more."""
        for _ in range(READS_BEFORE):
            assert await self.read() == (DATA[100_000:104_096], 1)
        assert await self.read() == (DATA[100_000:104_096], 0)


def on_this_machine(directory: Path, work: Callable[[Site], Awaitable[None]]) -> None:
    doors = Doors()

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            cluster = LoopbackCluster(nursery, directory)
            await cluster.start()
            config = replace(cluster.client_config(), limits=UNCACHED)
            async with open_client(RealEnv("client"), config, "client") as client:
                file = await create(client)
                await file.write(0, DATA)
                await file.sync()
                await work(Site(cluster, doors, client, file))
                await file.close()
                assert not client.shared.local_replicas.open_count
            nursery.cancel_scope.cancel()

    with Taps() as taps:
        doors.attach(taps)
        trio.run(main)


def test_servers_are_asked_only_after_changes_for_what_is_on_this_machine(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await site.come_close()
        for offset in (0, 65_000, 250_000, 299_000):  # over a border, and up to the end
            assert await site.read(offset) == (DATA[offset : offset + 4096], 0)
        await site.file.write(100_000, b"n" * 4096)
        await site.file.sync()
        for _ in range(READS_BEFORE):
            assert await site.read() == (b"n" * 4096, 1)
        assert await site.read() == (b"n" * 4096, 0)

    on_this_machine(tmp_path, work)


def test_an_encrypted_replica_is_read_here_with_its_own_key(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        site.client.shared.sessions.level = HIGHEST
        (tmp_path / "keys").mkdir()
        (tmp_path / "keys/vault.key").write_text("5e" * 32)
        await site.cluster.until_registered(site.client, len(site.cluster.chunkservers))
        secret = StorageClass(0, "secret", key="vault")
        made = await classes.define(site.client, secret, ROOT, creates=True)
        await classes.set_class(site.client, site.file.inode, made.storage_class.number, ROOT)
        await site.file.write(0, DATA[:1])
        await site.file.sync()
        assert (await site.client.chunk_map(site.file.inode, 0, 1)).chunks[0].key_class
        await site.come_close()
        for offset in (0, 65_000, 299_000):
            assert await site.read(offset) == (DATA[offset : offset + 4096], 0)

    on_this_machine(tmp_path, work)


@pytest.mark.parametrize("refuses", [False, True])
def test_the_server_waits_for_the_disk_and_not_the_client(tmp_path: Path, refuses: bool) -> None:
    """A disk that is never at hand by itself: only what a server has loaded is."""
    loaded: list[bool] = []

    def pread_cached(original: Any, file: RealFile, *rest: Any) -> int | None:
        return file.pread_into(*rest) if loaded else None

    def load(original: Any, *arguments: Any) -> None:
        original(*arguments)
        loaded.append(True)

    async def work(site: Site) -> None:
        await site.come_close()
        if refuses:
            site.doors.refuse(Failure(Code.DISK, "it hangs"), LoadBlocks)
        with Taps() as taps:
            taps.around(RealFile, "pread_cached", pread_cached)
            taps.around(RealFile, "load", load)
            assert await site.read() == (DATA[100_000:104_096], int(refuses))
        asked = [node for node, _ in site.doors.asked if node.startswith("chunkserver")]
        assert site.doors.count(LoadBlocks) == 1
        assert not refuses or asked[-2] != asked[-1]  # another server is read from

    on_this_machine(tmp_path, work)


def test_changes_of_other_clients_are_seen(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await site.come_close()
        config = site.cluster.client_config()
        async with open_client(RealEnv("other"), config, "other") as other:
            theirs = await other.open_file(site.file.inode, ROOT, write=True)
            await theirs.write(100_000, b"n" * 4096)
            await theirs.close()
        assert await site.read() == (b"n" * 4096, 1)

    on_this_machine(tmp_path, work)


def test_damage_in_the_file_is_never_returned(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs("chunk")

    async def work(site: Site) -> None:
        await site.come_close()
        (chunk,) = (await site.client.chunk_map(site.file.inode, 0, 1)).chunks
        _damage(site.cluster.disk(f"chunkserver-{chunk.replicas[0].server}"))
        got, asked = await site.read()
        assert got == DATA[100_000:104_096]
        assert asked > 0

    on_this_machine(tmp_path, work)


def _damage(disk: Path) -> None:
    (path,) = disk.glob("replicas/*/*")
    with path.open("r+b") as replica:
        replica.seek(DATA_OFFSET + 101_000)
        replica.write(b"damage")


def test_servers_of_other_machines_are_asked_once_where_their_files_are(tmp_path: Path) -> None:
    async def main(s: Scene) -> None:
        async with s.mount(limits=UNCACHED) as client:
            file = await create(client)
            await file.write(0, DATA)
            await file.sync()
            servers = len(await s.chain(client, file))
            for _ in range(4 * READS_BEFORE):
                assert await file.read(100_000, 4096) == DATA[100_000:104_096]
            assert s.doors.count(FindReplica) == servers
            assert s.doors.count(ReadChunk) == 4 * READS_BEFORE
            await file.close()

    play(tmp_path, main)


def test_a_file_that_is_read_for_long_is_asked_for_again(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await site.come_close()
        opened = site.client.shared.local_replicas._open
        for replica in list(opened):
            opened[replica] -= local_reads.ASK_AGAIN_S
        await site.come_close()
        assert site.doors.count(FindReplica) == 2

    on_this_machine(tmp_path, work)
