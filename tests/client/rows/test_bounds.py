"""A client keeps to its limits on inodes and on the bytes of small files."""

from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from dfs.client import Client, open_client
from dfs.client.rows import leases
from dfs.client.rows.cache import SHOWN_MAX, HeldRows
from dfs.client.rows.small_files import SmallFiles
from dfs.messages.common import ROOT
from dfs.messages.operations import SetContents
from dfs.messages.rows import InodeRows
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace.records import new_root
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import make

FILES, FILE_BYTES = 100, 10_000
MOST_BYTES = 5 * FILE_BYTES


def limited(cluster: SimCluster, name: str, **limits: Any) -> AbstractAsyncContextManager[Client]:
    config = cluster.client_config()
    config = replace(config, limits=replace(config.limits, **limits))
    return open_client(cluster.world.env(name), config, name, sync=False)


async def write_files(client: Client) -> dict[int, bytes]:
    written = {}
    for number in range(FILES):
        inode, data = await make(client, b"%d" % number), bytes([number + 1]) * FILE_BYTES
        await client.perform(SetContents(inode, data, FILE_BYTES, checksum(data), ROOT))
        written[inode] = data
    await client.commit()
    return written


def held_bytes(client: Client) -> int:
    held = client.shared.leases.held
    return sum(map(held.contents_bytes, held))


def test_small_files_beyond_the_limit_are_forgotten_and_read_again(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with (
            limited(cluster, "writer", small_files_bytes=MOST_BYTES) as writer,
            limited(cluster, "reader", small_files_bytes=MOST_BYTES) as reader,
        ):
            written = await write_files(writer)
            assert 0 < held_bytes(writer) <= MOST_BYTES
            for client in (writer, reader):
                for inode, data in written.items():
                    file = await client.open_file(inode, ROOT, write=False)
                    assert await file.read(0, FILE_BYTES) == data
                    await file.close()
                assert 0 < held_bytes(client) <= MOST_BYTES

    simulate(tmp_path, scenario)


def test_bytes_that_are_not_committed_stay() -> None:
    held, dirty = HeldRows(), 1
    files = SmallFiles(held, FILE_BYTES, lambda inode: inode == dirty)
    for inode in (dirty, 2, 3):
        held.take(InodeRows(inode, True, b"row", contents=bytes(FILE_BYTES)))
        files.count(inode)
    assert [inode for inode in held if held.contents_bytes(inode)] == [dirty, 3]


def test_more_leases_than_one_request_takes_are_returned_with_one_sign_of_life(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(leases, "RETURNED_AT_ONCE", 10)

    async def scenario(cluster: SimCluster) -> None:
        async with limited(cluster, "writer", leased_inodes=20) as client:
            await write_files(client)
            await cluster.world.clock.sleep(2 * client.shared.limits.sign_of_life_s)
            assert len(client.shared.leases.held) <= 20

    simulate(tmp_path, scenario)


@pytest.mark.parametrize("most", [SHOWN_MAX, SHOWN_MAX + 10])
def test_attributes_that_were_decoded_long_ago_are_decoded_again(most: int) -> None:
    held, row = HeldRows(), new_root(0).encode()
    held.most_shown = most
    for inode in range(1, most + 2):
        held.take(InodeRows(inode, True, row))
    first, second, *_ = [held.attributes(inode) for inode in list(held)]
    assert held.attributes(2) is second
    again = held.attributes(1)
    assert again == first
    assert again is not first
