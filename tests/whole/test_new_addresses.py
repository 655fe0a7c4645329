"""A cluster of real processes moves to another network: its masters one by one, then all at once.

The networks are parts of 127.0.0.0/8.
"""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs.local import mounts
from tests.local.ports import base_port
from tests.waiting import until

pytestmark = [
    pytest.mark.long(covered_by="master/raft/test_new_addresses.py"),
    pytest.mark.mount,
    pytest.mark.timeout(300),
]

MASTERS, SERVERS = (1, 2, 3), (1, 2)
PATIENCE_S = 60.0


class Office:
    """Processes, each with a configuration file of its own."""

    def __init__(self, base: Path) -> None:
        self._base, self._port = base, base_port()
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        (base / "key").write_text("the key of an office that moves\n")
        (base / "key").chmod(0o600)

    def address(self, network: int, role: str, id: int) -> str:
        return f"127.0.{network}.{id}:{self._port + (role == 'chunkserver')}"

    def write(self, role: str, id: int, masters: dict[int, str], network: int) -> None:
        """Its configuration, in that network. `masters`: where they are."""
        name = f"{role}-{id}"
        own = masters[id] if role == "master" else self.address(network, role, id)
        if role == "chunkserver" and id == 2:
            own = f"0.0.0.0:{self._port + 2}"  # it finds out where it is
        table = "{" + ", ".join(f'{i} = "{a}"' for i, a in masters.items()) + "}"
        data = f'data_dir = "{name}"' if role == "master" else f'data_dirs = ["{name}"]'
        known = table if role == "master" else json.dumps([*masters.values()])
        lines = [f'cluster = "office"\nid = {id}\nlisten = "{own}"\nkey_file = "key"', data]
        (self._base / name).mkdir(exist_ok=True)
        (self._base / f"{name}.toml").write_text("\n".join([*lines, f"masters = {known}", ""]))

    def write_client(self, masters: dict[int, str]) -> None:
        known = json.dumps([*masters.values()])
        text = f'cluster = "office"\nkey_file = "key"\nmasters = {known}\n'
        (self._base / "client.toml").write_text(text)

    def start(self, role: str, id: int) -> None:
        name = f"{role}-{id}"
        command = [sys.executable, "-m", "dfs.cli.main", role, "run", "--config", f"{name}.toml"]
        with (self._base / f"{name}.log").open("ab") as log:
            self._running[name] = subprocess.Popen(command, cwd=self._base, stderr=log)

    def mount(self, place: Path) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-m", "dfs.cli.main", "mount", str(place), "--foreground"]
        with (self._base / "mount.log").open("ab") as log:
            process = subprocess.Popen(
                [*command, "--config", "client.toml"], cwd=self._base, stderr=log
            )
        until(lambda: mounts.mounted_at(str(place)) is not None)
        return process

    def stop(self, role: str, id: int) -> None:
        process = self._running.pop(f"{role}-{id}")
        process.terminate()
        process.wait(PATIENCE_S)

    def stop_all(self) -> None:
        for process in self._running.values():
            process.terminate()
        for process in self._running.values():
            process.wait(PATIENCE_S)
        self._running.clear()

    def dfs(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        words = [sys.executable, "-m", "dfs.cli.main", "--config", "client.toml"]
        words += [str(argument) for argument in arguments]
        return subprocess.run(
            words, cwd=self._base, capture_output=True, text=True, check=False, timeout=120
        )

    def members(self) -> dict[int, str]:
        """The reachable masters."""
        done = self.dfs("master", "list", "--json")
        listed = json.loads(done.stdout) if done.returncode == 0 else []
        return {m["id"]: m["address"] for m in listed if m["reachable"]}


@pytest.fixture
def office(tmp_path: Path) -> Iterator[Office]:
    made = Office(tmp_path)
    yield made
    made.stop_all()


def test_masters_move_one_by_one_and_then_the_whole_cluster(office: Office, tmp_path: Path) -> None:
    places = {id: office.address(1, "master", id) for id in MASTERS}
    roles = [("master", id) for id in MASTERS] + [("chunkserver", id) for id in SERVERS]
    for role, id in roles:
        office.write(role, id, places, 1)
        office.start(role, id)
    office.write_client(places)
    (tmp_path / "file").write_bytes(data := os.urandom(3 << 20))
    assert office.dfs("put", "file", "/file").returncode == 0

    for id in MASTERS:
        moved = {**places, id: office.address(2, "master", id)}
        office.stop("master", id)
        office.write("master", id, moved, 2)
        office.start("master", id)
        until(lambda moved=moved: office.members() == moved)  # type: ignore[misc]
        places = moved
        office.write_client(places)
    assert office.dfs("get", "/file", "second").returncode == 0

    place = tmp_path / "mnt"
    place.mkdir()
    mount = office.mount(place)
    with (place / "open all the time").open("wb", buffering=0) as file:
        file.write(data)
        move_all(office, roles, mount)
        file.write(data)
        os.fsync(file.fileno())
    assert (place / "open all the time").read_bytes() == data + data
    assert office.dfs("get", "/file", "third").returncode == 0
    assert (tmp_path / "second").read_bytes() == (tmp_path / "third").read_bytes() == data
    assert office.dfs("umount", place).returncode == 0
    assert mount.wait(PATIENCE_S) == 0


def move_all(office: Office, roles: list[tuple[str, int]], mount: subprocess.Popen[bytes]) -> None:
    """Stop the servers, and start them in another network; the mount goes on."""
    office.stop_all()
    places = {id: office.address(3, "master", id) for id in MASTERS}
    office.write_client(places)
    for role, id in roles:
        office.write(role, id, places, 3)
        office.start(role, id)
    mount.send_signal(signal.SIGHUP)
    until(lambda: office.members() == places)
