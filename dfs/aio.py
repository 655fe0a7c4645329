"""The async form of the library, for asyncio and for trio.

async with dfs.aio.connect("client.toml") as fs, fs.open("/a/b") as file:
    data = await file.read()
"""

from dfs.library.aio import File, FileSystem, connect

__all__ = ["File", "FileSystem", "connect"]
