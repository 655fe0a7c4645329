"""The rows that need real processes, file systems or names, with the commands that mend them."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.local.ports import base_port
from tests.waiting import until

pytestmark = [
    pytest.mark.mount,
    pytest.mark.timeout(300),
    pytest.mark.skipif(os.geteuid() != 0, reason="mounting small file systems needs root"),
]

DFS = (sys.executable, "-m", "dfs.cli.main")
FAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)


class Machines:
    """One master and two chunkservers, each started by hand from its configuration file."""

    def __init__(self, base: Path, stack: ExitStack) -> None:
        self.base, self._stack, self._port = base, stack, base_port()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        (base / "key").touch(0o600)
        (base / "key").write_text("0123456789abcdef" * 4)
        self._common = 'cluster = "c"\nkey_file = "key"\n'
        self._masters = f'masters = ["127.0.0.1:{self._port}"]\n'
        (base / "client.toml").write_text(self._common + self._masters)

    def mount(self, name: str, options: str) -> Path:
        (path := self.base / name).mkdir(exist_ok=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", options, "none", path], check=True)
        self._stack.callback(subprocess.run, ["umount", "-l", path], capture_output=True)
        return path

    def master(self, more: str = "", *before: str) -> None:
        own = f'id = 1\nlisten = "127.0.0.1:{self._port}"\ndata_dir = "m"\n{more}\n'
        self._start("master", "m", f'{own}[masters]\n1 = "127.0.0.1:{self._port}"\n', before)

    def chunkserver(self, id: int, *disks: str, host: str = "127.0.0.1", more: str = "") -> None:
        own = f'id = {id}\nlisten = "{host}:{self._port + id}"\n{self._masters}'
        own += f"data_dirs = {json.dumps(disks or [f'd{id}'])}\n{more}\n"
        self._start("chunkserver", f"c{id}", own, ())

    def _start(self, role: str, name: str, text: str, before: tuple[str, ...]) -> None:
        self.stop(name)
        (config := self.base / f"{name}.toml").write_text(self._common + text)
        with (self.base / f"{name}.log").open("ab") as log:
            command = [*before, *DFS, role, "run", "--config", config]
            self.processes[name] = subprocess.Popen(command, stderr=log)

    def stop(self, name: str, how: int = signal.SIGTERM) -> None:
        if process := self.processes.pop(name, None):
            process.send_signal(how)
            process.wait()

    def dfs(self, *words: object) -> subprocess.CompletedProcess[str]:
        command = [*DFS, "--config", self.base / "client.toml", *map(str, words)]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def status(self) -> Any:
        return json.loads(self.dfs("status", "--json").stdout)

    def until(self, state: str, code: str = "", said: str = "") -> None:
        """Wait for that verdict, with both chunkservers alive."""

        def fits() -> bool:
            status = self.status()
            print(status["state"], status["problems"], status["notes"])  # shown after a failure
            found = [f for f in status["problems"] + status["notes"] if said in f["text"]]
            is_named = not code or code in (finding["code"] for finding in found)
            alive = sum(server["alive"] for server in status["chunkservers"])
            return (status["state"], is_named, alive) == (state, True, 2)

        until(fits, 90.0)

    def put(self, count: int, size_bytes: int) -> None:
        (source := self.base / "in").mkdir()
        for n in range(count):
            (source / str(n)).write_bytes(os.urandom(size_bytes))
        assert self.dfs("put", "-r", source, "/in").returncode == 0

    def check_files(self) -> None:
        assert self.dfs("get", "-r", "/in", self.base / "out").returncode == 0
        subprocess.run(["diff", "-r", self.base / "in", self.base / "out"], check=True)


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[Machines]:
    with ExitStack() as stack:
        made = Machines(tmp_path, stack)
        yield made
        for name in list(made.processes):
            made.stop(name, signal.SIGKILL)


TWO_COPIES = "limits.chunk_replicas = 2"
ROWS: list[Callable[[Machines], None]] = []


def begin(machines: Machines) -> None:
    machines.master(TWO_COPIES)
    machines.chunkserver(1)
    machines.chunkserver(2)
    machines.until("safe")


@ROWS.append
def a_disk_mounts_late_and_is_then_replaced(machines: Machines) -> None:
    disk, shelf = machines.mount("d2", "size=400M"), machines.base / "shelf"
    begin(machines)
    machines.put(4, 1 << 20)
    shelf.mkdir()
    for is_back in (True, False):
        machines.stop("c2")
        subprocess.run(["mount", "--bind", disk, shelf], check=True)
        subprocess.run(["umount", disk], check=True)
        machines.chunkserver(2)
        try:
            machines.until("endangered", "DISK_MISSING", f"dfs disk accept 2 {disk}")
            assert not list(disk.iterdir())
            if is_back:
                subprocess.run(["mount", "--bind", shelf, disk], check=True)
            else:
                machines.mount("d2", "size=400M")
                assert "is in service" in machines.dfs("disk", "accept", 2, disk).stdout
        finally:
            subprocess.run(["umount", shelf], check=True)
        machines.until("safe")
    machines.stop("c1")
    machines.check_files()


@ROWS.append
def a_disk_is_added_beside_a_full_one(machines: Machines) -> None:
    old, new = machines.mount("d2", "size=2G"), machines.mount("e2", "size=2G")
    begin(machines)
    machines.put(24, 2 << 20)
    subprocess.run(["mount", "-o", "remount,size=50M", old], check=True)
    machines.until("degraded", "DISK_NEARLY_FULL", str(old))
    machines.chunkserver(2, "d2", "e2", more="limits.reserve_bytes = 1")
    machines.until("safe")
    assert list(new.glob("replicas/*/*"))
    machines.stop("c1")
    machines.check_files()


@ROWS.append
def a_disk_has_no_inodes_left(machines: Machines) -> None:
    disk = machines.mount("d2", "size=400M,nr_inodes=100")
    begin(machines)
    with pytest.raises(OSError, match="No space"):
        list(map(Path.touch, (disk / f"other-{n}" for n in range(100))))
    machines.until("degraded", "CANNOT_WRITE")
    machines.until("degraded", "DISK_NEARLY_FULL", "no free inodes")


@ROWS.append
def disks_are_slow(machines: Machines) -> None:
    machines.master("debug_sync_delay_ms = 300")
    machines.chunkserver(1)
    machines.chunkserver(2, more="debug_sync_delay_ms = 700")
    machines.until("safe", "DISK_SLOW", "chunkserver 2")
    machines.until("safe", "DISK_SLOW", "master 1")


@ROWS.append
def a_host_name_leads_to_loopback(machines: Machines) -> None:
    machines.master()
    machines.chunkserver(1)
    machines.chunkserver(2, host="127.1")  # the resolver knows it, and it is no IP address
    machines.until("safe", "LOOPBACK", "chunkserver 2")
    assert "is a loopback address here" in (machines.base / "c2.log").read_text()


@ROWS.append
def the_cluster_was_set_up_a_year_ahead(machines: Machines) -> None:
    if FAKETIME is None:
        pytest.skip("needs libfaketime")
    ahead = f"LD_PRELOAD={FAKETIME}", "FAKETIME=+365d", "FAKETIME_DONT_FAKE_MONOTONIC=1"
    machines.master("", "env", *ahead)
    machines.chunkserver(1)
    machines.chunkserver(2)
    machines.until("degraded", "CLOCK_OFF", "most chunkservers")
    machines.master()
    machines.until("degraded", "TIME_AHEAD")
    assert "set back by 36" in machines.dfs("clock", "reset").stdout
    machines.until("safe")
    assert "is not ahead" in machines.dfs("clock", "reset").stdout


@pytest.mark.long_except("a_disk_has_no_inodes_left", "a_host_name_leads_to_loopback")
@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.__name__)
def test_the_verdict_after(row: Callable[[Machines], None], machines: Machines) -> None:
    row(machines)


@pytest.mark.long(
    covered_by="runtime/test_write_ahead_log.py::test_damage_to_any_byte_of_a_synced_commit_is_refused"
)
def test_a_killed_master_refuses_its_damaged_log(machines: Machines) -> None:
    begin(machines)
    for n in range(3):
        assert machines.dfs("mkdir", f"/{n}").returncode == 0
    machines.stop("m", signal.SIGKILL)
    with (machines.base / "m/state.mdb-ahead").open("r+b") as log:
        byte = os.pread(log.fileno(), 1, 40)
        os.pwrite(log.fileno(), bytes([byte[0] ^ 1]), 40)
    machines.master()
    assert machines.processes["m"].wait() == 1
    assert "state.mdb-ahead is damaged: commit 0" in (machines.base / "m.log").read_text()
