"""Measures a commit of dfs between hosts, beside the least that Python needs for one. As root.

    python scripts/bench/commit.py --with floor,dfs,dfs@COMMIT

The *floor* is a client, a leader and two followers with blocking TLS sockets. The leader sends a
record to both followers, syncs its own log, and answers once either has synced. It has no
elections, state, timeouts or second client. A commit of dfs is a chmod and an fsync on a mount, so
it also has requests of the kernel. Both run on hosts as in `peers.py --hosts`, in turns.
"""

import argparse
import os
import select
import socket
import ssl
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from hosted import hosted
from hosts import CLIENTS, SERVERS, address, network
from workloads.place import run

PORT = 7100
RECORD = bytes(128)
LOG_BYTES = 2 << 20
Measure = Callable[[int], list[float]]  # makes so many commits, and returns the seconds of each


class Log:
    """A file whose space is allocated once, like that of a master."""

    def __init__(self, path: Path) -> None:
        path.write_bytes(bytes(LOG_BYTES))
        self._file = os.open(path, os.O_WRONLY)
        self._offset = 0
        os.fsync(self._file)

    def append(self, record: bytes) -> None:
        os.pwrite(self._file, record, self._offset)
        os.fdatasync(self._file)
        self._offset = (self._offset + len(record)) % LOG_BYTES


def accept(work: Path, host: int) -> Iterator[ssl.SSLSocket]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(work / "certificate", work / "key")
    context.num_tickets = 0  # they would make a socket readable without data
    with socket.create_server((address(host), PORT)) as listener:
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        (work / f"ready-{host}").touch()
        while True:
            with context.wrap_socket(listener.accept()[0], server_side=True) as peer:
                yield peer


def connect(work: Path, host: int) -> ssl.SSLSocket:
    context = ssl.create_default_context(cafile=work / "certificate")
    plain = socket.create_connection((address(host), PORT))
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return context.wrap_socket(plain, server_hostname="floor")


def follower(work: Path, host: int) -> None:
    log = Log(work / f"log-{host}")
    for peer in accept(work, host):
        while record := peer.recv(len(RECORD)):
            log.append(record)
            peer.sendall(b"+")


def leader(work: Path, host: int) -> None:
    log = Log(work / f"log-{host}")
    unanswered = {connect(work, other): 0 for other in SERVERS if other != host}
    for peer in accept(work, host):
        while record := peer.recv(len(RECORD)):
            for other in unanswered:
                other.sendall(record)
                unanswered[other] += 1
            log.append(record)
            while all(unanswered.values()):
                for other in select.select(unanswered, (), ())[0]:
                    unanswered[other] -= len(other.recv(1))
            peer.sendall(b"+")


def client(work: Path, count: int) -> None:
    def commit(_: int) -> None:
        peer.sendall(RECORD)
        if not peer.recv(1):
            sys.exit("the leader has ended")

    with connect(work, SERVERS[0]) as peer:
        print(*laps(commit, count))


ROLES = {"follower": follower, "leader": leader, "client": client}


def laps(commit: Callable[[int], None], count: int) -> list[float]:
    seconds = []
    for number in range(count):
        began = time.perf_counter()
        commit(number)
        seconds.append(time.perf_counter() - began)
    return seconds


@contextmanager
def floor(work: Path) -> Iterator[Measure]:
    def measure(count: int) -> list[float]:
        printed = hosts.ask(CLIENTS[0], sys.executable, __file__, "client", work, count)
        if printed is None:
            sys.exit("the floor's client has failed")
        return [float(word) for word in printed.split()]

    files = "-keyout", work / "key", "-out", work / "certificate"
    run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=floor", *files)
    with network(work, 0) as hosts:
        for host in reversed(SERVERS):
            role = "leader" if host == SERVERS[0] else "follower"
            hosts.start(f"{role}-{host}", host, sys.executable, __file__, role, work, host)
            hosts.wait_for(f"the {role}", (work / f"ready-{host}").exists)
        yield measure


@contextmanager
def mounted(name: str, work: Path) -> Iterator[Measure]:
    def commit(number: int) -> None:
        os.fchmod(file.fileno(), 0o600 | number % 2)
        os.fsync(file.fileno())

    with hosted(name, work, 0), open(work / "first/file", "wb") as file:
        yield lambda count: laps(commit, count)


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--with", dest="names", default="floor,dfs")
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--commits", type=int, default=500, help="in each run")
    options = parser.parse_args()
    with ExitStack() as stack:
        systems = {}
        for name in options.names.split(","):
            work = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
            system = floor(work) if name == "floor" else mounted(name, work)
            systems[name] = stack.enter_context(system)
        runs: dict[str, list[list[float]]] = {name: [] for name in systems}
        for _ in range(options.runs):
            for name, measure in systems.items():
                runs[name].append(measure(options.commits))
    print(f"{'µs for a commit':20}{'p50':>8}{'mean':>8}   means of the runs")
    for name, found in runs.items():
        median = statistics.median(1e6 * statistics.median(one) for one in found)
        means = sorted(round(1e6 * statistics.mean(one)) for one in found)
        print(f"{name:20}{median:8.0f}{statistics.median(means):8.0f}   {means}")


if __name__ == "__main__":
    if len(sys.argv) == 4 and sys.argv[1] in ROLES:
        ROLES[sys.argv[1]](Path(sys.argv[2]), int(sys.argv[3]))
    else:
        main()
