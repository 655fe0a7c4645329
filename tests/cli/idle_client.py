"""A client with a file open that does nothing more; a process.

    python -m tests.cli.idle_client CLIENT_TOML PATH

Prints its session's number, and lives until it is killed.
"""

import os
import sys

import trio

from dfs import config
from dfs.client import open_client
from dfs.client.tree import Tree
from dfs.messages.common import ROOT
from dfs.runtime.real import RealEnv


async def main(config_path: str, path: str) -> None:
    settings = config.load(config.Client, config_path)
    async with open_client(RealEnv("idle"), settings, "somewhere pid 7 /mnt") as client:
        found = await Tree(client, ROOT).find(os.fsencode(path))
        await client.open_file(found.inode, ROOT, write=False)
        print(f"{client.shared.sessions.id:x}", flush=True)
        await trio.sleep_forever()


if __name__ == "__main__":
    trio.run(main, sys.argv[1], sys.argv[2])
