"""Chunkservers that run out of space on demand, and whether a client reports the failure."""

import errno
from collections.abc import Callable

import pytest
import trio

from dfs.client import Client, OpenFile
from dfs.client.chunks.writer import ChunkWriter
from dfs.errors import Code, Failure
from dfs.messages.common import ROOT
from tests.conftest import ExpectedLogs


class Disks:
    """Whether the chunkservers have room, for this process's clients."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.full = False
        original = ChunkWriter.write

        async def write(writer: ChunkWriter, packet: object) -> object:
            if self.full:
                await trio.lowlevel.checkpoint()
                raise Failure(Code.DISK, "no space", errno=errno.ENOSPC)
            return await original(writer, packet)  # type: ignore[arg-type]

        monkeypatch.setattr(ChunkWriter, "write", write)


@pytest.fixture
def disks(monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs) -> Disks:
    expected_logs(".")
    return Disks(monkeypatch)


async def is_told(work: Callable[[], object]) -> bool:
    """Whether the call fails."""
    try:
        await work()  # type: ignore[misc]
    except Failure:
        return True
    return False


async def opened(client: Client, name: bytes) -> OpenFile:
    inode = (await client.lookup(client.root_inode, name)).inode
    return await client.open_file(inode, ROOT, write=True)
