"""A process that mounts a file system in memory: `python -m tests.fuse.memory_mount DIR`.

Says "ready" on standard output; logs to standard error; ends when unmounted or on SIGTERM, and
then tells on standard output what was flushed.
"""

import os
import sys

import trio

from dfs.config import Mount
from dfs.daemon.process import log_to_stderr, run_process
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.runtime.real import RealEnv
from fuse.lifecycle.mounting import Mounting, MountOptions, prepare_mountpoint
from tests.fuse.memory import MemoryClient


def main(mountpoint: str) -> int:
    log_to_stderr("memory-mount", verbose=True)
    env = RealEnv("memory-mount")
    place = MountOptions(mountpoint, "memory", os.geteuid() == 0)
    client = MemoryClient(env.clock)

    async def serve(stop: trio.Event) -> None:
        prepare_mountpoint(mountpoint)
        if os.geteuid():
            chown = SetAttributes(client.root_inode, ROOT, uid=os.geteuid(), gid=os.getegid())
            await client.set_attributes(chown)
        mounting = Mounting(env, client, Mount(), place)
        await mounting.serve(stop, lambda: print("ready", flush=True))
        print("closed", sum(what == "close" for what, _ in client.events), flush=True)

    return run_process(serve)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
