"""A local cluster for tests of packs: it deletes and repairs soon, and its files are known."""

import json
import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.support.scenarios import content
from tests.support.sim_packs import text
from tests.waiting import pause
from tests.whole.earlier import Cluster

MASTER_LIMITS = {
    "deletion_grace_s": 1,
    "repair_grace_s": 2,
    "repair_retry_s": 0.5,
    "repair_retry_max_s": 2,
    "pack_bytes": 4 << 20,
    "coded_pack_bytes": 64 << 10,
    "pack_interval_s": 2,
}
SERVER_LIMITS = {"unknown_grace_s": 3, "storage_probe_s": 1}
CLIENT_LIMITS = {"retry_for_s": 10}


class PackedCluster(Cluster):
    """`files` is what the files in the root directory should contain."""

    def __init__(self, base: Path) -> None:
        super().__init__(base)
        self.files: dict[str, bytes] = {}

    def begin(self, servers: int, *options: object, impatient: bool = False) -> None:
        """Start it with a mount and without a trash. An `impatient` client gives EIO soon."""
        self.ok("up", "--chunkservers", servers, *options)
        self.ok("down")
        limits = {"master-*": MASTER_LIMITS, "chunkserver-*": SERVER_LIMITS}
        for pattern, values in {**limits, "client": CLIENT_LIMITS if impatient else {}}.items():
            for path in self.root.glob(f"{pattern}.toml"):
                lines = "".join(f"{key} = {value}\n" for key, value in values.items())
                path.write_text(f"{path.read_text()}\n[limits]\n{lines}")
        self.ok("up", "--mount", self.mount)
        self.run("trash", "keep", "/", "--days", 0)

    def attempt(self, *arguments: object):
        return self.dfs("--config", self.root / "client.toml", *arguments)

    def run(self, *arguments: object) -> str:
        done = self.attempt(*arguments)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def health(self) -> Any:
        return json.loads(self.attempt("status", "--json").stdout)

    def write(self, name: str, seed: int, length_bytes: int) -> None:
        """Write a file of which a part compresses, and a part is the same in all files."""
        third = length_bytes // 3
        self.files[name] = content(seed, third) + content(0, third) + text(seed, third)
        (self.mount / name).write_bytes(self.files[name])

    def remove(self, name: str) -> None:
        del self.files[name]
        (self.mount / name).unlink()

    def check(self) -> None:
        """Read all files with a client that has nothing cached."""
        copy = self.root.parent / "copy"
        copy.mkdir(exist_ok=True)
        self.run("get", *(f"/{name}" for name in self.files), copy)
        for name, data in self.files.items():
            assert (copy / name).read_bytes() == data, name
            (copy / name).unlink()

    def kill(self, *servers: int) -> None:
        pids = self.pids()
        for server in servers:
            os.kill(pids["chunkserver", server], signal.SIGKILL)

    def replicas(self, server: int | str = "*") -> list[Path]:
        return list(self.root.glob(f"**/chunkserver-{server}/replicas/*/*"))

    def are_all_packed(self) -> bool:
        return not any(path.name.startswith("0") for path in self.replicas())

    def until_empty(self) -> None:
        """Remove all files, and wait until the disks have no replica."""
        for name in list(self.files):
            self.remove(name)
        self.run("class", "compact")
        self.until(lambda: not self.replicas())

    def check_after_churning(self) -> None:
        """Run a deep fsck, once the chunkservers have deleted copies that no file has got.

        The masters reject a writer's copy if packing has changed its source meanwhile. Its replicas
        stay for `rest_after_s` and `unknown_grace_s`.
        """
        self.until(lambda: "unknown-replica" not in self.attempt("fsck").stdout)
        self.run("fsck", "--deep")

    @contextmanager
    def churning(self) -> Iterator[list[int]]:
        """Take snapshots, pack and compact all the time. Yields the numbers of finished rounds."""
        rounds, errors, stop = list[int](), list[BaseException](), threading.Event()

        def churn() -> None:
            try:
                while not stop.is_set():
                    self.run("snapshot", "create", f"s{len(rounds)}")
                    self.run("class", "apply", "/")
                    if rounds:
                        self.run("snapshot", "remove", f"s{rounds[-1]}")
                    self.run("class", "compact")
                    rounds.append(len(rounds))
                    pause(0.5)
            except AssertionError as error:
                errors.append(error)

        thread = threading.Thread(target=churn)
        thread.start()
        try:
            yield rounds
        finally:
            stop.set()
            thread.join()
        assert not errors
