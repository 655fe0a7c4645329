#!/usr/bin/env python3
"""Whether the time and memory of a rewind follow its changes, and not the size of its folder.

    python scripts/bench/rewind.py

Two folders of one cluster have 20,000 and 200,000 files. In each, the same number of files of
64 KiB, spread over all its directories, are overwritten and renamed. `dfs rewind` undoes that, in
turns. The other files are empty, since they are never read. As a peer, `rsync -a --delete` makes
the same repair once from `.snapshots`, on a mount.
"""

import argparse
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import trio
from directory import local
from namespace import connected

from dfs.client import Client, snapshots
from dfs.files.rewind.batches import in_parallel
from dfs.files.user_files import Files
from dfs.messages.common import ROOT
from dfs.messages.names import GetNames
from dfs.messages.operations import Create

PER_DIRECTORY, FILE_BYTES, GOAL = 200, 64 << 10, 2.0


class Folder:
    def __init__(self, client: Client, files: int, changed: int) -> None:
        self._client, self._files = client, Files(client.env, client, ROOT, lasts=True)
        self.count, self._changed = files, changed
        self._documents: list[tuple[int, bytes]] = []
        self.seconds: list[float] = []
        self.peak_mib = self.copied = 0

    async def fill(self) -> None:
        top = await self._files.make_directory(self._client.root_inode, b"%d" % self.count)
        for number in range(self.count):
            if number % PER_DIRECTORY == 0:
                directory = await self._files.make_directory(top.inode, b"%d" % number)
            await self._files.touch(directory.inode, name := b"%d.pdf" % number)
            if number % (self.count // self._changed) == 0:
                self._documents.append((directory.inode, name))
        await in_parallel(self._documents, self._write)

    async def _write(self, place: tuple[int, bytes]) -> None:
        file = await self._client.create_file(Create(*place, 0o644, False, ROOT))
        await file.write(0, os.urandom(FILE_BYTES))
        await self._files.finish(file)

    async def spoil(self) -> None:
        await in_parallel(self._documents, self._write)
        for directory, name in self._documents:
            await self._files.rename(directory, name, directory, name + b".locked")
        await self._files.commit()

    async def chunks(self) -> set[int]:
        found = set[int]()
        for place in self._documents:
            inode = (await self._client.lookup(*place)).inode
            found.update(one.handle for one in (await self._client.chunk_map(inode, 0, 1)).chunks)
        return found


def timed(command: list[str]) -> tuple[float, int]:
    """Return a command's seconds, and its highest resident memory in MiB."""
    began, peak_kib = time.monotonic(), 0
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        while process.poll() is None:  # its own resource usage would include ours before exec
            status = Path(f"/proc/{process.pid}/status").read_text().partition("VmHWM:")[2]
            peak_kib = int(status.split()[0]) if status else peak_kib
            time.sleep(0.05)
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, command)
    return time.monotonic() - began, peak_kib >> 10


async def measure(work: Path, chosen: argparse.Namespace) -> None:
    rewind = [sys.executable, "-m", "dfs.cli.main", "rewind", f"--config={work}/root/client.toml"]
    async with connected(work / "root", sync=False) as client:
        folders = [Folder(client, files, chosen.changed) for files in chosen.files]
        await client.cluster_call(GetNames(client.root_inode))  # as a gateway does: builds an index
        for folder in folders:
            print(f"making {folder.count:,} files", file=sys.stderr)
            await folder.fill()
        for run, folder in enumerate(folders * chosen.runs):
            await snapshots.create(client, b"good-%d" % run)
            before = await folder.chunks()
            await folder.spoil()
            command = [*rewind, f"/{folder.count}", f"--to=good-{run}", "--yes"]
            seconds, peak_mib = await trio.to_thread.run_sync(timed, command)
            folder.seconds.append(seconds)
            folder.peak_mib = max(folder.peak_mib, peak_mib)
            folder.copied += len(await folder.chunks() - before)
        print("  files  rewind s (least to most)  memory MiB  new chunks  rsync s")
        for folder in folders:
            await folder.spoil()
            ends = f"{work}/mnt/.snapshots/good-0/{folder.count}/", f"{work}/mnt/{folder.count}/"
            rsync_s, _ = await trio.to_thread.run_sync(timed, ["rsync", "-a", "--delete", *ends])
            spread = f"({min(folder.seconds):.1f} to {max(folder.seconds):.1f})"
            times = f"{statistics.median(folder.seconds):8.1f} {spread:15}"
            print(f"{folder.count:7}  {times}{folder.peak_mib:12}{folder.copied:12}{rsync_s:9.1f}")
    small, large = (statistics.median(folder.seconds) for folder in folders)
    print(f"ratio {large / small:.2f}; the goal is at most {GOAL}")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--files", type=int, nargs=2, default=(20_000, 200_000))
    parser.add_argument("--changed", type=int, default=1000, help="default: %(default)s")
    parser.add_argument("--runs", type=int, default=3, help="default: %(default)s")
    chosen = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # and take all down
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dfs-rewind-")))
        stack.callback(local, work / "root", "down", "--force", "--purge", "--yes")
        local(work / "root", "up", "--mount", str(work / "mnt"))
        trio.run(measure, work, chosen)


if __name__ == "__main__":
    main()
