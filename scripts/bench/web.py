#!/usr/bin/env python3
"""The REST calls and WebDAV beside `rclone serve webdav` and the mount itself, in one run.

    web.py [--rclone PROGRAM] [--runs 3] [--mib 512] [--listed 10000] [--small 1000] [--work DIR]

All use one local cluster. rclone serves a directory of its mount, as file browsers with a
storage of their own would. Small files go four at a time, as a browser sends them. The gateway and
the mount's line sync each upload before they answer; rclone does not. The table has medians.
"""

import argparse
import json
import os
import re
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import urlsplit

from directory import local, resident_mib
from table import markdown, shown

PIECE = os.urandom(1 << 20)
SMALL = PIECE[:4096]
AT_A_TIME = 4


class Way(Protocol):
    """A way to the files of one directory."""

    def listed(self, name: str) -> int: ...
    def put(self, names: list[str], piece: bytes, count: int) -> None: ...
    def get(self, name: str) -> int: ...


class Mount:
    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def listed(self, name: str) -> int:
        return len([entry.stat() for entry in os.scandir(self._directory / name)])

    def put(self, names: list[str], piece: bytes, count: int) -> None:
        for name in names:
            with open(self._directory / name, "wb", buffering=0) as file:
                file.writelines([piece] * count)
                os.fsync(file.fileno())

    def get(self, name: str) -> int:
        with open(self._directory / name, "rb", buffering=0) as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            return drained(file)


class WebDav:
    def __init__(self, address: str, prefix: str = "", token: str = "") -> None:
        self._address, self._prefix = address, prefix
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}

    def listed(self, name: str) -> int:
        listing = self.whole("PROPFIND", f"{self._prefix}/{name}/", Depth="1")
        return listing.count(b"<D:response>") - 1

    def put(self, names: list[str], piece: bytes, count: int) -> None:
        headers = {**self._headers, "Content-Length": str(len(piece) * count)}
        with closing(HTTPConnection(self._address)) as connection:
            for name in names:
                body = piece if count == 1 else [piece] * count
                connection.request("PUT", f"{self._prefix}/{name}", body, headers)
                answer_of(connection).read()

    def get(self, name: str) -> int:
        with closing(HTTPConnection(self._address)) as connection:
            connection.request("GET", f"{self._prefix}/{name}", headers=self._headers)
            return drained(answer_of(connection))

    def whole(self, method: str, path: str, **headers: str) -> bytes:
        with closing(HTTPConnection(self._address)) as connection:
            connection.request(method, path, headers={**self._headers, **headers})
            return bytes(answer_of(connection).read())


class Gateway(WebDav):
    """Its whole files are put and fetched as by WebDAV."""

    def __init__(self, address: str, token: str) -> None:
        super().__init__(address, token=token)
        self.home: str = self._json(f"/files/{self._json('/me')['home_folder_id']}")["path"]
        self._prefix = f"/api/v1/content{self.home}"

    def listed(self, name: str) -> int:
        folder = self._json(f"/files?path={self.home}/{name}")["file_id"]
        count, after = 0, ""
        while after is not None:
            page = self._json(f"/files/{folder}/children?limit=5000&after={after}")
            count, after = count + len(page["files"]), page["next"]
        return count

    def _json(self, path: str) -> Any:
        return json.loads(self.whole("GET", f"/api/v1{path}"))


def answer_of(connection: HTTPConnection) -> Any:
    answer = connection.getresponse()
    if answer.status >= 300:
        raise OSError(f"{answer.status} {answer.read()!r}")
    return answer


def drained(source: Any) -> int:
    buffer = bytearray(len(PIECE))
    return sum(iter(lambda: source.readinto(buffer), 0))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rclone", default="rclone", metavar="PROGRAM")
    for option, default in (("runs", 3), ("mib", 512), ("listed", 10_000), ("small", 1000)):
        parser.add_argument(f"--{option}", type=int, default=default)
    parser.add_argument("--work", type=Path, help="where the cluster keeps its data")
    chosen = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # and take all down
    with tempfile.TemporaryDirectory(prefix="dfs-web-", dir=chosen.work) as work:
        try:
            print(compare(Path(work).resolve(), chosen))
        finally:
            local(Path(work).resolve() / "root", "down", "--force", "--purge", "--yes")


def compare(work: Path, chosen: argparse.Namespace) -> str:
    printed = local(work / "root", "up", "--web", "--mount", str(work / "mnt"))
    told = dict(re.findall(r"export (\w+)='?([^'\s]+)", printed))
    address, token = urlsplit(told["DFS_WEB_URL"]).netloc, told["DFS_WEB_TOKEN"]
    gateway = Gateway(address, token)
    processes = json.loads(local(work / "root", "status", "--json"))["processes"]
    pids = {one["role"]: one["pid"] for one in processes}
    os.kill(pids["search"], signal.SIGTERM)  # it would index one way's files during the next way
    home = work / "mnt" / gateway.home.lstrip("/")
    (home / "many").mkdir()
    for number in range(chosen.listed):
        (home / "many" / f"file-{number}").touch()
    with rclone(chosen.rclone, home) as (peer, peer_pid):
        ways: dict[str, Way] = {"REST": gateway, "WebDAV": WebDav(address, "/dav", token)}
        ways |= {"rclone": peer, "the mount": Mount(home)}
        found: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
        for run in range(chosen.runs):
            for number, (name, way) in enumerate(ways.items()):
                for line, figure in measure(way, f"{run}-{number}", chosen):
                    found[line][name].append(figure)
        serving = pids["web"], pids["web"], peer_pid, pids["mount"]
        for name, pid in zip(ways, serving, strict=True):
            found["memory at the end, MiB"][name].append(resident_mib(pid))
    rows = [[line, *(shown(statistics.median(of[w])) for w in ways)] for line, of in found.items()]
    return markdown([["", *ways], ["---", *("---:" for _ in ways)], *rows])


def measure(way: Way, name: str, chosen: argparse.Namespace) -> Iterator[tuple[str, float]]:
    yield f"list {chosen.listed:,} files, s", timed(lambda: way.listed("many"), chosen.listed)
    names = [f"small-{name}-{number}" for number in range(chosen.small)]
    shares = [names[first::AT_A_TIME] for first in range(AT_A_TIME)]
    with ThreadPoolExecutor(AT_A_TIME) as pool:
        took_s = timed(lambda: any(list(pool.map(lambda some: way.put(some, SMALL, 1), shares))))
    yield f"upload {chosen.small:,} files of 4 KiB, s", took_s
    size = chosen.mib * len(PIECE)
    yield "upload, MB/s", size / 1e6 / timed(lambda: way.put([name], PIECE, chosen.mib))
    yield "download, MB/s", size / 1e6 / timed(lambda: way.get(name), size)


def timed(work: Callable[[], int | None], expected: int = 0) -> float:
    os.sync()
    began = time.monotonic()
    if (result := work() or 0) != expected:
        raise ValueError(f"{result} in place of {expected}")
    return time.monotonic() - began


@contextmanager
def rclone(program: str, directory: Path) -> Iterator[tuple[WebDav, int]]:
    """It keeps no listing, or it would not show what mounts change."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        place = free.getsockname()
    address = f"127.0.0.1:{place[1]}"
    options = ["--addr", address, "--dir-cache-time", "1s", "--config", os.devnull, "-q"]
    with subprocess.Popen([program, "serve", "webdav", str(directory), *options]) as process:
        try:
            while process.poll() is None and not listens(place):
                time.sleep(0.1)
            yield WebDav(address), process.pid
        finally:
            process.terminate()


def listens(place: tuple[str, int]) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(place) == 0


if __name__ == "__main__":
    main()
