#!/usr/bin/env python3
"""Measures how metadata work divides among shards.

    shards.py [--runs 3] [--files 32000] [--capped-files 6000] [--cap 0.1] [--work DIR]

A local cluster has nine shards with one master each. Shard 0 has only the junctions. Eight volumes
are spread over 1, 2, 4 or 8 of the others. One client creates empty files in all volumes at once,
and a new client then looks each one up at its leader, in random order.

The first table has the processor time of leaders for a fixed number of files, without what they use
when idle. A leader that shares its core, or waits for the client, has smaller batches and colder
caches. So the work is repeated *in turn*, in one shard after the other.

The second table has rates while each master may use only a part of a core, as if each had a slow
machine of its own. Without that cap the rates would only show the size of this machine.
"""

import argparse
import itertools
import json
import os
import random
import signal
import statistics
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from types import SimpleNamespace

import trio
from directory import local
from processes import processor_s

from dfs import config
from dfs.admin import volumes
from dfs.client import Client
from dfs.client.shards.router import open_router
from dfs.client.tree import Tree
from dfs.messages.common import ROOT
from dfs.messages.operations import Create
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.runtime.real import RealEnv

VOLUMES = 8
COUNTS, CAPPED_COUNTS = (1, 2, 4, 8), (1, 4)
AT_ONCE = 32  # look-ups in each shard, so that each leader has the same queue
IDLE_S, TICK_S = 4.0, 0.01
CREATE, LOOK_UP = "create", "look-up"


class Bench:
    def __init__(self, root: Path) -> None:
        self._settings = config.load(config.Client, str(root / "client.toml"))
        places = [root, *(root / f"shard-{shard}" for shard in range(1, VOLUMES + 1))]
        self.masters = [json.loads((at / "run/master-1.json").read_text())["pid"] for at in places]
        self._names = itertools.count()
        before = self._read()
        time.sleep(IDLE_S)
        self._idle = [(now - then) / IDLE_S for now, then in zip(self._read(), before, strict=True)]

    def _read(self) -> list[float]:
        return [processor_s(master) for master in self.masters]

    @asynccontextmanager
    async def _client(self) -> AsyncIterator[Client]:
        async with open_router(RealEnv("bench"), self._settings, "bench", sync=False) as client:
            await client.clients()
            yield client

    async def make_volumes(self, count: int) -> list[int]:
        async with self._client() as client:
            operator = SimpleNamespace(client=client, caller=ROOT, tree=Tree(client, ROOT))
            paths = (b"/volume-%d" % next(self._names) for _ in range(VOLUMES))
            return [
                await volumes.create(operator, path, shard=1 + at % count)
                for at, path in enumerate(paths)
            ]

    async def timed(self, what: str, roots: list[int], files: int) -> tuple[float, list[float]]:
        """Return the seconds that the work takes, and the processor time of each master."""
        async with self._client() as client:
            before, began = self._read(), time.monotonic()
            await WORK[what](client, roots, [b"%d" % n for n in range(files // len(roots))])
            took_s = time.monotonic() - began
            each = zip(self._read(), before, self._idle, strict=True)
            return took_s, [now - then - idle * took_s for now, then, idle in each]


async def create(client: Client, roots: list[int], names: list[bytes]) -> None:
    async def create_in(root: int) -> None:
        for name in names:
            await client.perform(Create(root, name, 0o644, True, ROOT))

    async with trio.open_nursery() as nursery:
        for root in roots:
            nursery.start_soon(create_in, root)
    await client.commit()


async def look_up(client: Client, roots: list[int], names: list[bytes]) -> None:
    async def look_up_in(root: int, some: list[bytes]) -> None:
        for name in some:
            await client.lookup(root, name)

    names = random.Random(0).sample(names, len(names))  # in order, they would come in batches
    async with trio.open_nursery() as nursery:
        tasks = AT_ONCE * len(set(map(shard_of, roots))) // len(roots)
        for root, first in itertools.product(roots, range(tasks)):
            nursery.start_soon(look_up_in, root, names[first::tasks])


WORK: dict[str, Callable[..., Awaitable[None]]] = {CREATE: create, LOOK_UP: look_up}


@contextmanager
def capped(processes: list[int], share: float) -> Iterator[None]:
    """Stop each process while it has used more than that share of a core. Idling saves nothing."""
    ends = threading.Event()

    def limit() -> None:
        allowed_s, last = {one: processor_s(one) for one in processes}, time.monotonic()
        while not ends.wait(TICK_S):
            now = time.monotonic()
            for one in processes:
                used_s = processor_s(one)
                allowed_s[one] = min(allowed_s[one], used_s) + share * (now - last)
                os.kill(one, signal.SIGSTOP if used_s > allowed_s[one] else signal.SIGCONT)
            last = now

    limiter = threading.Thread(target=limit)
    limiter.start()
    try:
        yield
    finally:
        ends.set()
        limiter.join()
        for one in processes:
            os.kill(one, signal.SIGCONT)


def fixed_work(bench: Bench, asked: argparse.Namespace) -> None:
    busiest, first, in_turn = defaultdict(list), defaultdict(list), defaultdict(list)
    for _, count in itertools.product(range(asked.runs), COUNTS):
        roots = trio.run(bench.make_volumes, count)
        for what in WORK:
            _, (of_first, *others) = trio.run(bench.timed, what, roots, asked.files)
            busiest[what, count].append(max(others) / asked.files * 1e6)
            first[what, count].append(of_first / asked.files * 1e6)
        roots = trio.run(bench.make_volumes, count)
        for what in WORK:
            parts = ((what, roots[at::count], asked.files // count) for at in range(count))
            most_s = max(max(trio.run(bench.timed, *part)[1]) for part in parts)
            in_turn[what, count].append(most_s)
    print("| work | shards | busiest leader, µs | times 1/N of one's | in turn | shard 0, µs |")
    print("|---|---:|---:|---:|---:|---:|")
    for what, count in itertools.product(WORK, COUNTS):
        most, alone = (statistics.median(busiest[what, n]) for n in (count, 1))
        of_first = statistics.median(first[what, count])
        turn, turn_alone = (statistics.median(in_turn[what, n]) for n in (count, 1))
        ratios = f"{most * count / alone:.2f} | {turn * count / turn_alone:.2f}"
        print(f"| {what} | {count} | {most:.1f} | {ratios} | {of_first:.1f} |")


def capped_rates(bench: Bench, asked: argparse.Namespace) -> None:
    rates, of_client = defaultdict(list), defaultdict(list)
    for _, count in itertools.product(range(asked.runs), CAPPED_COUNTS):
        roots, files = trio.run(bench.make_volumes, count), count * asked.capped_files
        with capped(bench.masters[1 : count + 1], asked.cap):
            for what in WORK:
                before_s = time.process_time()
                took_s, _ = trio.run(bench.timed, what, roots, files)
                rates[what, count].append(files / took_s)
                of_client[what, count].append((time.process_time() - before_s) / took_s)
    print(f"\n| at {asked.cap:g} core | shards | per second | times one's | client's cores |")
    print("|---|---:|---:|---:|---:|")
    for what, count in itertools.product(WORK, CAPPED_COUNTS):
        rate, alone = (statistics.median(rates[what, n]) for n in (count, 1))
        cores = statistics.median(of_client[what, count])
        print(f"| {what} | {count} | {rate:.0f} | {rate / alone:.2f} | {cores:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--files", type=int, default=32_000, help="in all shards together")
    parser.add_argument("--capped-files", type=int, default=6000, help="in each shard")
    parser.add_argument("--cap", type=float, default=0.1, help="each master's part of a core")
    parser.add_argument("--work", help="the directory for the cluster's data")
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=asked.work) as work:
        root = Path(work, "root")
        try:
            local(root, "up", "--shards", str(VOLUMES + 1), "--masters", "1", "--chunkservers", "1")
            bench = Bench(root)
            fixed_work(bench, asked)
            capped_rates(bench, asked)
        finally:
            local(root, "down", "--force", "--purge", "--yes")


if __name__ == "__main__":
    main()
