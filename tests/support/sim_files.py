"""Single file operations through the client of a simulated cluster."""

import errno

from dfs.client import Client, OpenFile
from dfs.errors import Failure
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import Create, MakeDirectory, MakeLink, SetAttributes


async def make(client: Client, name: bytes, parent: int = 0, mode: int = 0o644) -> int:
    operation = Create(parent or client.root_inode, name, mode, True, ROOT)
    made = await client.perform(operation)
    assert isinstance(made, Attributes)
    return made.inode


async def exists(client: Client, name: bytes, parent: int = 0) -> bool:
    try:
        await client.lookup(parent or client.root_inode, name)
    except Failure as failure:
        if failure.errno != errno.ENOENT:
            raise
        return False
    return True


async def mkdir(client: Client, name: bytes, parent: int = 0) -> int:
    operation = MakeDirectory(parent or client.root_inode, name, 0o755, ROOT)
    made = await client.perform(operation)
    assert isinstance(made, Attributes)
    return made.inode


async def mode(client: Client, inode: int) -> int:
    return (await client.attributes(inode)).mode & 0o777


async def change_mode(client: Client, inode: int, mode: int) -> None:
    await client.set_attributes(SetAttributes(inode, ROOT, mode=mode))


async def create_nameless(client: Client) -> OpenFile:
    file = await client.create_file(
        Create(client.root_inode, b"", 0o600, True, ROOT, nameless=True)
    )
    assert file.attributes.nlink == 0
    return file


async def link(client: Client, file: OpenFile, name: bytes) -> None:
    made = await client.perform(MakeLink(file.inode, client.root_inode, name, ROOT, first=True))
    assert isinstance(made, Attributes)
    assert made.nlink == 1


async def open_named(client: Client, name: bytes) -> OpenFile:
    found = await client.lookup(client.root_inode, name)
    return await client.open_file(found.inode, ROOT, write=True)
