"""Writes small files as `tar` does, so that they travel in batches."""

from dfs.client import Client, OpenFile
from dfs.client.chunks.write_batches import GATHER_S
from dfs.messages.common import ROOT
from tests.client.scene import Scene, create, pattern

TAR_RECORD_BYTES = 10240
Files = dict[OpenFile, bytes]


async def write_like_tar(client: Client, name: bytes, data: bytes) -> OpenFile:
    file = await create(client, name, exclusive=True)
    for at in range(0, len(data), TAR_RECORD_BYTES):
        await file.write(at, data[at : at + TAR_RECORD_BYTES])
    await file.close()
    return file


async def unpack(s: Scene, client: Client, count: int) -> Files:
    """Write files. The last ones are still waiting for their batch when this returns."""
    files = {}
    for number in range(-2, count):
        if number == 0:  # the client has preallocated chunks by now
            await client.sync_all()
            await s.clock.sleep(2 * GATHER_S)
            s.doors.asked.clear()
        data = pattern(30_000 + 1500 * number, salt=number)
        files[await write_like_tar(client, b"%d" % number, data)] = data
        await s.clock.sleep(0.001 if number else 0.8 * GATHER_S)  # the first one goes alone
    return files


async def check(s: Scene, files: Files) -> None:
    async with s.command() as reader:
        for file, data in files.items():
            again = await reader.open_file(file.inode, ROOT, write=False)
            assert bytes(await again.read(0, len(data) + 1)) == data
            await again.close()
