"""Hosts on this machine: network namespaces that reach each other and nothing else.

They are on a bridge, or with a delay on `wire.py`. Only descriptors and processes hold the
namespaces. Every process in them was started from here, and is killed at the end, so they
go too. What runs on the hosts is up to `hosted.py`.
"""

import ctypes
import math
import os
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import wire
from workloads.place import Refused, run, timed

SWITCH, SERVERS, CLIENTS = 0, (1, 2, 3), (4, 5)  # further clients get the next numbers
HOSTS = SERVERS + CLIENTS
CLONE_NEWNET = 0x40000000
PATIENCE_S = 60.0


def address(host: int) -> str:
    return f"10.79.0.{host}"


def require(*programs: str) -> None:
    """Raise Refused unless hosts can be made, and these programs run on them."""
    for program in (*programs, "ip", "nsenter"):
        if not shutil.which(program):
            raise Refused(f"the hosts need {program}: install it, or add its directory to PATH")
    if os.geteuid():
        raise Refused("the hosts are network namespaces: run this as root")


@contextmanager
def network(
    logs: Path, rtt_ms: float, mbit: float = math.inf, loss: float = 0, clients: int = len(CLIENTS)
) -> Iterator[Hosts]:
    """Hosts whose round trips take `rtt_ms` longer than this machine needs for them."""
    with ExitStack() as cleanup:
        hosts = Hosts(logs, cleanup, len(SERVERS) + clients)
        hosts.connect(rtt_ms, mbit, loss)
        yield hosts


class Hosts:
    """The namespaces and their processes, until `cleanup` is closed."""

    def __init__(self, logs: Path, cleanup: ExitStack, count: int = len(HOSTS)) -> None:
        self._hosts = range(1, count + 1)
        self.clients = self._hosts[len(SERVERS) :]
        self._logs, self._cleanup = logs, cleanup
        self._started: dict[str, subprocess.Popen[bytes]] = {}
        self._namespaces = [self._held(in_thread(new_namespace)) for _ in (SWITCH, *self._hosts)]
        cleanup.callback(self._kill_all)

    def connect(self, rtt_ms: float, mbit: float, loss: float) -> None:
        if rtt_ms:
            device = wire.open_device, "eth0", mbit == math.inf and not loss
            ends = [self._held(self._call(host, *device)) for host in self._hosts]
            command = (sys.executable, wire.__file__, rtt_ms / 2e3, mbit * 1e6 / 8, loss, *ends)
            self.start("wire", SWITCH, *command, pass_fds=ends)
        else:
            self._ip(SWITCH, "link add bridge0 up type bridge")
            for host in self._hosts:
                pair = f"type veth peer name eth0 netns {self._path(host)}"
                self._ip(SWITCH, f"link add to{host} up master bridge0 {pair}")
        for host in self._hosts:
            self._ip(host, f"address add {address(host)}/24 dev eth0")
            self._ip(host, "link set eth0 txqueuelen 10000 up")
            self._ip(host, "link set lo up")

    def limit_clients(self, mbit: int) -> None:
        """Limit the clients' links to the bridge, in both directions."""
        bucket = f"root tbf rate {mbit}mbit burst 128k latency 100ms"
        for client in self.clients:
            for host, device in ((SWITCH, f"to{client}"), (client, "eth0")):
                run(*self.on(host, "tc", *f"qdisc add dev {device} {bucket}".split()))

    def start(self, name: str, host: int, *command: object, **options: Any) -> int:
        """Start a process that runs until `stop` or the end. Returns its number."""
        with open(self._logs / f"{name}.log", "wb") as log:
            options |= {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            process = subprocess.Popen(self.on(host, *command), start_new_session=True, **options)
        self._started[name] = process
        return process.pid

    def stop(self, name: str) -> None:
        """Wait for a process that was told to end."""
        self._started[name].wait(PATIENCE_S)
        del self._started[name]

    def ask(self, host: int, *command: object, **options: Any) -> str | None:
        """What a program prints; None if it fails or hangs."""
        options |= {"capture_output": True, "text": True, "timeout": PATIENCE_S}
        with suppress(subprocess.SubprocessError):
            return subprocess.run(self.on(host, *command), check=True, **options).stdout
        return None

    def wait_for(self, what: str, condition: Callable[[], object]) -> None:
        """Raises Refused after PATIENCE_S, or as soon as a process has died."""
        deadline = time.monotonic() + PATIENCE_S
        while not condition():
            for name, process in self._started.items():
                if process.poll() is not None:
                    said = (self._logs / f"{name}.log").read_text().strip().rpartition("\n")[2]
                    raise Refused(f"{name} has ended with status {process.returncode}: {said}")
            if time.monotonic() > deadline:
                raise Refused(f"waited {PATIENCE_S:.0f} s in vain for {what}")
            time.sleep(0.02)

    def processes(self, *hosts: int) -> dict[int, str]:
        """The names of all that run on these hosts, by number; daemons' children, too."""
        wanted, found = [os.readlink(self._path(host)) for host in hosts], {}
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # it has ended meanwhile
                if os.readlink(process / "ns/net") in wanted:
                    found[int(process.name)] = (process / "comm").read_text().strip()
        return found

    def listens(self, host: int, port: int) -> bool:
        with self._call(host, socket.socket) as probe:
            return probe.connect_ex((address(host), port)) == 0

    def round_trip_ms(self) -> float:
        """The median between a client and a server."""

        def there_and_back() -> None:
            client.sendall(b"?")
            server.sendall(server.recv(1))
            client.recv(1)

        with self._call(SERVERS[0], socket.create_server, (address(SERVERS[0]), 0)) as listener:
            place = listener.getsockname()
            client = self._call(CLIENTS[0], socket.create_connection, place, PATIENCE_S)
            with client, listener.accept()[0] as server:
                return 1e3 * statistics.median(timed(there_and_back) for _ in range(100))

    def _call[T](self, host: int, function: Callable[..., T], *arguments: object) -> T:
        def on_host() -> T:
            system_call("setns", self._namespaces[host], CLONE_NEWNET)
            return function(*arguments)

        return in_thread(on_host)

    def _held(self, descriptor: int) -> int:
        self._cleanup.callback(os.close, descriptor)
        return descriptor

    def _path(self, host: int) -> str:
        return f"/proc/{os.getpid()}/fd/{self._namespaces[host]}"

    def on(self, host: int, *command: object) -> list[str]:
        """The words that run a command on a host."""
        return ["nsenter", f"--net={self._path(host)}", *map(str, command)]

    def _ip(self, host: int, words: str) -> None:
        run(*self.on(host, "ip", *words.split()))

    def _kill_all(self) -> None:
        """Their data is about to be removed, so none needs an orderly end."""

        def none_left() -> bool:
            left = self.processes(SWITCH, *self._hosts)
            for process in left:
                with suppress(ProcessLookupError):
                    os.kill(process, signal.SIGKILL)
            return not left

        for name in list(self._started):
            self._started[name].kill()
            self.stop(name)
        self.wait_for("the end of all processes", none_left)


def new_namespace() -> int:
    system_call("unshare", CLONE_NEWNET)
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def in_thread[T](work: Callable[[], T]) -> T:
    """Each thread has its own network, and the caller's must not change."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(work).result()


def system_call(name: str, *arguments: int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        why = os.strerror(ctypes.get_errno())
        raise Refused(f"the hosts need the right to make network namespaces: {name}: {why}")
