"""A process that mounts a cluster of its own, with disks that fail to order.

`python -m tests.fuse.cluster_mount DIR [--sync]` mounts as `dfs mount` does; a master and three
chunkservers run in this very process. Says "ready", then obeys lines of JSON:
{"refuse": ["WriteChunk", ...], "errno": N} has every chunkserver refuse these requests from now on;
"synced" answers the sizes of what is durable on every replica, by chunk; "written" the same of what
is there at all; "failed" how many writes have failed for good, which takes more than one refusal.
"runs" answers how many writes were answered in runs. At its end it says what "synced" would have.
"""

import json
import os
import sys
import tempfile
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import trio

from chunkserver.disk.format import DATA_OFFSET, HEADER_BYTES, valid_headers
from dfs.client import Client, open_client
from dfs.config import ClientLimits
from dfs.daemon.process import log_to_stderr, run_process
from dfs.errors import Code, Failure
from dfs.messages import chunks
from dfs.messages.chunks import ReplicaState
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.runtime.real import RealEnv
from dfs.runtime.real.disk import RealFile
from fuse.lifecycle.mounting import Mounting, MountOptions, run
from master.state import queries
from tests.client.doors import Doors
from tests.client.loopback import LoopbackCluster
from tests.simulation.taps import Taps

LIMITS = ClientLimits(retry_for_s=1, write_behind_s=0.2, places=1)  # places: so newer is higher
STANDARD_INPUT = 0


def is_joining(path: Path) -> bool:
    """Whether the replica in this file is still being made."""
    headers = valid_headers(path.read_bytes()[:HEADER_BYTES])
    return not headers or headers[0][0].state is ReplicaState.JOINING


class Disks:
    """The chunkservers' replicas: how much of each there is, and how much was synced."""

    def __init__(self, cluster: LoopbackCluster) -> None:
        self._cluster = cluster
        self._syncs = count()
        self._synced: dict[str, tuple[int, int]] = {}  # path -> number of the sync, size

    def note_sync(self, original: Callable[[RealFile], None], file: RealFile) -> None:
        """Several threads may sync one file at once. The sync that began last counts."""
        sync = next(self._syncs), file.size()
        original(file)
        self._synced[file._path] = max(sync, self._synced.get(file._path, sync))

    def sizes(self, *, synced: bool) -> list[int]:
        """Of each chunk, what every replica of its set has.

        A new member does not count before it is settled: writes go on without it.
        """
        found: dict[int, list[int]] = {}
        tables = self._cluster.leading().tables
        for server in self._cluster.chunkservers:
            for path in self._cluster.disk(f"chunkserver-{server}").glob("replicas/**/" + "?" * 16):
                handle = int(path.name, 16)
                if queries.replica_version(tables, handle, server) is None or is_joining(path):
                    continue
                size_bytes = (
                    self._synced.get(str(path), (0, 0))[1] if synced else path.stat().st_size
                )
                found.setdefault(handle, []).append(max(0, size_bytes - DATA_OFFSET))
        return [min(of_chunk) for _, of_chunk in sorted(found.items())]


class Orders:
    """What comes on standard input, and what it is about."""

    def __init__(self, disks: Disks, doors: Doors) -> None:
        self._disks, self._doors = disks, doors
        self._client: Client

    def note_client(self, original: Callable[..., None], *arguments: Any) -> None:
        """Of a `Mounting` that is being made."""
        original(*arguments)
        self._client = arguments[2]
        self._runs = arguments[0].operations.writes.runs

    async def obey(self) -> None:
        received = bytearray()
        stream = trio.lowlevel.FdStream(STANDARD_INPUT)
        while part := await stream.receive_some():
            received += part
            while b"\n" in received:
                line, _, rest = bytes(received).partition(b"\n")
                received = bytearray(rest)
                print(json.dumps(self._carry_out(json.loads(line))), flush=True)

    def _carry_out(self, order: Any) -> object:
        if isinstance(order, dict):
            failure = Failure(Code.DISK, "refused to order", errno=order["errno"])
            self._doors.refuse(failure, *(getattr(chunks, kind) for kind in order["refuse"]))
            return None
        if order == "runs":
            return self._runs.writes
        if order == "failed":
            return self._client.shared.meter.write_errors
        return self._disks.sizes(synced=order == "synced")


async def serve(directory: Path, mountpoint: str, sync: bool, stop: trio.Event) -> None:
    async with trio.open_nursery() as nursery:
        cluster, doors = LoopbackCluster(nursery, directory), Doors()
        disks = Disks(cluster)
        orders = Orders(disks, doors)
        with Taps() as taps:
            doors.attach(taps)
            taps.around(RealFile, "datasync", disks.note_sync)
            taps.around(Mounting, "__init__", orders.note_client)
            await cluster.start()
            nursery.start_soon(orders.obey)
            config = replace(cluster.client_config(), limits=LIMITS)
            if os.geteuid():
                async with open_client(RealEnv("owner"), config, "owner") as owner:
                    ids = {"uid": os.geteuid(), "gid": os.getegid()}
                    await owner.set_attributes(SetAttributes(owner.root_inode, ROOT, **ids))
                    await owner.commit()
            place = MountOptions(mountpoint, "test", os.geteuid() == 0, sync)
            await run(RealEnv("mount"), config, place, stop, lambda: print("ready", flush=True))
            print(json.dumps(disks.sizes(synced=True)), flush=True)
            nursery.cancel_scope.cancel()


def main(mountpoint: str, *options: str) -> int:
    log_to_stderr("cluster-mount", verbose=True)
    with tempfile.TemporaryDirectory(prefix="dfs-mount-") as directory:
        return run_process(partial(serve, Path(directory), mountpoint, "--sync" in options))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
