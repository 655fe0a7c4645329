#!/usr/bin/env python3
"""Measures what waiting sync devices cost gateways and leaders, and how soon they get a change.

    devices.py [--devices 1000,10000] [--gateways 1] [--shards 1] [--tls] [--old] [--changes 5]
               [--work DIR]

Each person has an account, a home, a share from a neighbour and two devices. A device has its own
token and connection, and makes the requests of `dfs drive`: it waits, and asks for the changes when
it is woken. Like a desktop, it also asks for new shares at its start and every ten minutes. It
keeps no files. The devices begin evenly over a period of 50 s, so their answers are due evenly too.
With several shards, shard 0 has only the accounts, and the homes lie in one volume of each other.
Several gateways share the devices evenly.

Each number of devices is measured for two periods. In the first nothing changes. In the
second another client creates files in random homes. The delay runs from before the creation until a
device has the new name. Exit code 1 if a figure misses its target.
"""

import argparse
import gc
import re
import resource
import secrets
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import cycle
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import NamedTuple, NoReturn

import msgspec
import trio
from directory import leader_pid, local
from drive import free_port, is_listening, running, until
from processes import processor_s
from table import markdown, shown

from dfs import config
from dfs.admin import volumes
from dfs.client import Client
from dfs.client.shards.router import open_router
from dfs.client.tree import Tree
from dfs.files.identities import IdentityFinder
from dfs.gateway.accounts.accounts import Account
from dfs.gateway.accounts.registry import Registry
from dfs.gateway.accounts.shares import Share, Shares
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.accounts.tokens import Token
from dfs.messages.common import ROOT
from dfs.messages.operations import Create
from dfs.remote.drive.desktop.notifications import OFFERS_S
from dfs.remote.sync_protocol import messages
from dfs.runtime.real import RealEnv

DEVICES_EACH, FIRST_UID, AT_ONCE = 2, 100_000, 64
PERIOD_S, PATIENCE_S = messages.WAIT_MAX_S, 120.0
MIB_MAX, SHARE_MAX, DELAY_MAX_S = 1024, 0.2, 1.0
TLS_BUDGET = "\n[gateway]\nmemory_bytes = 3221225472\n"  # a connection with TLS counts more


class Person(NamedTuple):
    home: int
    tokens: list[str]


class Load(NamedTuple):
    """Parts of a core: of the average gateway, of shard 0's leader, and of all other leaders."""

    gateway: float
    first_leader: float
    other_leaders: float


class Figures(NamedTuple):
    devices: int
    peak_mib: float
    quiet: Load
    busy: Load
    median_delay_s: float | None
    longest_delay_s: float | None


async def make_people(client: Client, count: int) -> list[Person]:
    env, people = client.shared.env, dict[int, Person]()
    registry, shares = Registry(env, client, Machine(env, rules=False)), Shares(env, client)
    operator = SimpleNamespace(client=client, caller=ROOT, tree=Tree(client, ROOT))
    sites = client.shards[1:] or client.shards
    for shard in sites:
        await volumes.create(operator, b"/site-%d" % shard, shard=shard)

    async def make(number: int) -> None:
        uid, name = FIRST_UID + number, f"person-{number}"
        path = f"/site-{sites[number % len(sites)]}/{name}"
        await registry.add(Account(uid, name, uid, home=path))
        home = (await operator.tree.find(path.encode())).inode
        folder = (await registry.files.make_directory(home, b"shared", 0o755)).inode
        identity = await IdentityFinder(client).assign(folder, home)
        neighbour = FIRST_UID + (number + 1) % count
        await shares.add(Share(shares.new_id(), uid, folder, user=neighbour, identity=identity))
        token = Token(uid, "laptop", is_device=True)
        tokens = [await shares.tokens.create(token) for _ in range(DEVICES_EACH)]
        people[number] = Person(home, tokens)

    async def make_each(numbers: range) -> None:
        for number in numbers:
            await make(number)

    await make(0)  # and with it the folders of all documents
    async with trio.open_nursery() as nursery:
        for first in range(1, AT_ONCE + 1):
            nursery.start_soon(make_each, range(first, count, AT_ONCE))
    await client.commit()
    return [people[number] for number in range(count)]


class Connection:
    """Speaks HTTP itself, so that thousands of devices leave the processors to the gateway."""

    def __init__(self, stream: trio.abc.Stream, token: str) -> None:
        self.stream, self._token = stream, token
        self._received = b""

    async def call(self, method: str, route: str, body: bytes = b"") -> bytes:
        head = await self.begin(method, route, body)
        (length,) = re.findall(rb"(?i)content-length: (\d+)", head)
        return await self._take(int(length))

    async def begin(self, method: str, route: str, body: bytes) -> bytes:
        """Send a request. Returns the head of its answer."""
        head = f"{method} /api/v1/{route} HTTP/1.1\r\nHost: localhost\r\n"
        head += f"Authorization: Bearer {self._token}\r\nContent-Length: {len(body)}\r\n\r\n"
        await self.stream.send_all(head.encode() + body)
        answered = await self._take_through(b"\r\n\r\n")
        if not answered.startswith(b"HTTP/1.1 200"):
            raise ConnectionError(f"the gateway has refused `{route}`: {answered!r}")
        return answered

    async def chunk(self) -> bytes:
        """Return the next chunk of an answer; b"" at its end."""
        length = int(await self._take_through(b"\r\n"), 16)
        return (await self._take(length + len(b"\r\n")))[:length]

    async def _take_through(self, end: bytes) -> bytes:
        while end not in self._received:
            await self._receive()
        return await self._take(self._received.index(end) + len(end))

    async def _take(self, length: int) -> bytes:
        while len(self._received) < length:
            await self._receive()
        taken, self._received = self._received[:length], self._received[length:]
        return taken

    async def _receive(self) -> None:
        if not (data := await self.stream.receive_some(4096)):
            raise ConnectionError("the gateway has closed a device's connection")
        self._received += data


Connect = Callable[[], Awaitable[Connection]]


class Device:
    """Its first stream is shorter, so that the fleet's requests are spread as after many hours."""

    def __init__(self, connection: Connection, connect: Connect, top: int, *, is_old: bool) -> None:
        self._connection, self._connect = connection, connect
        self._top, self._is_old = top, is_old
        self._drive, self._number, self._cursor = secrets.token_hex(16), 0, ""
        chance = Random(self._drive)
        self._offers_due_s = time.monotonic() + chance.uniform(0, OFFERS_S)
        self._periods = chance.randint(1, messages.PERIODS_MAX)

    async def catch_up(self) -> list[bytes]:
        """Return the names that have changed."""
        names, has_more = list[bytes](), True
        while has_more:
            stamp = messages.Stamp(self._drive, seen=self._number, number=self._number + 1)
            asked = messages.GetChanges(self._top, stamp, self._cursor, away=[])
            answer = await self._call("changes", asked, messages.Changes)
            self._number, self._cursor, has_more = stamp.number, answer.cursor, answer.has_more
            names += (entry.name for entry in answer.entries)
        return names

    async def ask_for_shares(self) -> None:
        """A desktop asks beside its waiting request, and so on another connection."""
        other = await self._connect()
        async with other.stream:
            await other.call("GET", "shares?received=true")

    async def wait(self) -> None:
        has_changes = False
        while not has_changes:
            async for answer in self._answers():
                self._cursor, has_changes = answer.cursor, answer.has_changes
                if time.monotonic() >= self._offers_due_s:
                    self._offers_due_s += OFFERS_S
                    await self.ask_for_shares()

    async def _answers(self) -> AsyncIterator[messages.Waited]:
        asked = messages.Wait(self._top, self._cursor, self._periods)
        self._periods = messages.PERIODS_MAX
        if self._is_old:
            yield await self._call("wait", asked, messages.Waited)
            return
        await self._connection.begin("POST", "sync/watch", msgspec.msgpack.encode(asked))
        while line := await self._connection.chunk():
            yield msgspec.json.decode(line, type=messages.Waited)

    async def _call[T](self, route: str, asked: object, kind: type[T]) -> T:
        body = await self._connection.call("POST", f"sync/{route}", msgspec.msgpack.encode(asked))
        return msgspec.msgpack.decode(body, type=kind)


class Fleet:
    """All devices. `delays_s` has an entry for each arrival of a new file."""

    def __init__(
        self, nursery: trio.Nursery, ports: list[int], tls: ssl.SSLContext | None, *, is_old: bool
    ) -> None:
        self._nursery, self._ports, self._tls = nursery, cycle(ports), tls
        self._is_old = is_old
        self._homes = list[int]()
        self._created_s: dict[bytes, float] = {}
        self.delays_s, self._arrival = list[float](), trio.Event()

    async def grow_to(self, people: list[Person]) -> None:
        new, began_s = people[len(self._homes) :], trio.current_time()
        self._homes = [person.home for person in people]
        devices = [(person.home, token) for person in new for token in person.tokens]

        async def start_each(numbers: range) -> None:
            for number in numbers:
                await trio.sleep_until(began_s + PERIOD_S * number / len(devices))
                await self._nursery.start(self._run, *devices[number])

        async with trio.open_nursery() as nursery:
            for first in range(AT_ONCE):
                nursery.start_soon(start_each, range(first, len(devices), AT_ONCE))

    async def _connect(self, port: int, token: str) -> Connection:
        stream: trio.abc.Stream = await trio.open_tcp_stream("127.0.0.1", port)
        if self._tls is not None:
            stream = trio.SSLStream(stream, self._tls, server_hostname="localhost")
        return Connection(stream, token)

    async def _run(self, home: int, token: str, task_status: trio.TaskStatus[None]) -> NoReturn:
        connect = partial(self._connect, next(self._ports), token)
        device = Device(await connect(), connect, home, is_old=self._is_old)
        await device.catch_up()
        await device.ask_for_shares()
        task_status.started()
        while True:
            await device.wait()
            for name in await device.catch_up():
                if name in self._created_s:
                    self.delays_s.append(time.monotonic() - self._created_s[name])
                    self._arrival.set()

    async def change(self, client: Client, each_s: float) -> None:
        """Create files for one period. Returns when all devices have got theirs."""
        self.delays_s.clear()
        began_s, count = trio.current_time(), int(PERIOD_S * each_s) if self._homes else 0
        for number, home in enumerate(Random(1).choices(self._homes, k=count)):
            await trio.sleep_until(began_s + number / each_s)
            name = b"new-%d" % len(self._created_s)
            self._created_s[name] = time.monotonic()
            await client.perform(Create(home, name, 0o644, True, ROOT))
            await client.commit()
        await trio.sleep_until(began_s + PERIOD_S)
        with trio.fail_after(PATIENCE_S):
            while len(self.delays_s) < count * DEVICES_EACH:
                self._arrival = trio.Event()
                await self._arrival.wait()


async def load_during(work: Awaitable[None], gateways: list[int], leaders: list[int]) -> Load:
    began_s = time.monotonic()
    before_s = {process: processor_s(process) for process in (*gateways, *leaders)}
    await work
    took_s = time.monotonic() - began_s

    def share(process: int) -> float:
        return (processor_s(process) - before_s[process]) / took_s

    of_gateway = statistics.mean(map(share, gateways))
    return Load(of_gateway, share(leaders[0]), sum(map(share, leaders[1:])))


def peak_mib(process: int) -> float:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{process}/status").read_text())[0]) / 1024


@contextmanager
def running_gateways(
    root: Path, count: int, *, has_tls: bool
) -> Iterator[tuple[dict[int, int], ssl.SSLContext | None]]:
    """Run web gateways. Yields their processes by port, and how to connect to them."""
    settings, chain, key = root / "gateway.toml", root / "chain.pem", root / "key.pem"
    settings.write_text((root / "client.toml").read_text() + TLS_BUDGET * has_tls)
    words: list[object] = [sys.executable, "-m", "dfs.cli.main", "web", "run", "--config", settings]
    if has_tls:
        new = "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=localhost"
        files = "-keyout", str(key), "-out", str(chain)
        subprocess.run(["openssl", *new, *files], check=True, capture_output=True)
        words += "--tls-cert", chain, "--tls-key", key
    processes = dict[int, int]()
    with ExitStack() as stack:
        for _ in range(count):
            port = free_port()
            processes[port] = stack.enter_context(running(*words, f"--listen=127.0.0.1:{port}"))
            until(partial(is_listening, port), pause_s=0.1)
        yield processes, ssl.create_default_context(cafile=chain) if has_tls else None


async def measure(root: Path, asked: argparse.Namespace) -> list[Figures]:
    settings = config.load(config.Client, str(root / "client.toml"))
    leaders = [leader_pid(root, shard) for shard in range(asked.shards)]
    found = list[Figures]()
    with running_gateways(root, asked.gateways, has_tls=asked.tls) as (by_port, tls):
        gateways = list(by_port.values())
        async with open_router(RealEnv("bench"), settings, "accounts", sync=False) as client:
            people = await make_people(client, max(asked.devices) // DEVICES_EACH)
        async with (
            open_router(RealEnv("bench"), settings, "writer", sync=False) as client,
            trio.open_nursery() as nursery,
        ):
            gc.disable()  # its pauses here would count as delays
            fleet = Fleet(nursery, list(by_port), tls, is_old=asked.old)
            for count in sorted(asked.devices):
                await fleet.grow_to(people[: count // DEVICES_EACH])
                print(f"{count} devices wait at the processes", *gateways, file=sys.stderr)
                quiet = await load_during(fleet.change(client, each_s=0), gateways, leaders)
                busy = await load_during(fleet.change(client, asked.changes), gateways, leaders)
                delays_s = fleet.delays_s
                delays = (statistics.median(delays_s), max(delays_s)) if delays_s else (None, None)
                found.append(Figures(count, max(map(peak_mib, gateways)), quiet, busy, *delays))
            nursery.cancel_scope.cancel()
    return found


def report(found: list[Figures], changes: float) -> None:
    head = ["devices", "a gateway's peak, MiB", "a gateway, %", "shard 0's leader, %"]
    head += ["all other leaders, %", "median delay, s", "longest delay, s"]
    rows = [head, ["---:"] * len(head)]
    for one in found:
        loads = zip(one.quiet, one.busy, strict=True)
        percents = [f"{shown(100 * quiet)} / {shown(100 * busy)}" for quiet, busy in loads]
        delays = shown(one.median_delay_s), shown(one.longest_delay_s)
        rows.append([f"{one.devices:,}", shown(one.peak_mib), *percents, *delays])
    print(markdown(rows))
    print(f"\nPercentages are of one core: without changes / with {changes:g} changes a second.")


def meets_targets(one: Figures) -> bool:
    is_small = one.peak_mib < MIB_MAX and one.quiet.gateway < SHARE_MAX
    return is_small and (one.longest_delay_s or 0) < DELAY_MAX_S


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument(
        "--devices", type=lambda text: list(map(int, text.split(","))), default=[1000, 10_000]
    )
    parser.add_argument("--gateways", type=int, default=1)
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--tls", action="store_true", help="the gateway does HTTPS itself")
    parser.add_argument("--old", action="store_true", help="devices ask anew after each period")
    parser.add_argument("--changes", type=float, default=5, help="new files in a second")
    parser.add_argument("--work", help="the directory for the cluster's data")
    asked = parser.parse_args()
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if most_files < max(asked.devices) + 1000:
        parser.error(f"a process may open only {most_files} files: raise `ulimit -Hn`")
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    with tempfile.TemporaryDirectory(dir=asked.work) as work:
        root = Path(work, "root")
        try:
            local(root, "up", "--shards", str(asked.shards), "--masters", "1")
            found = trio.run(measure, root, asked)
        finally:
            local(root, "down", "--force", "--purge", "--yes")
    report(found, asked.changes)
    return 0 if all(map(meets_targets, found)) else 1


if __name__ == "__main__":
    sys.exit(main())
