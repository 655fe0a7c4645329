"""One mount of the cluster under test, which stands for a node: plain, of a user, or of CSI.

Mounts read nothing from replicas' files (`local_replicas = 0`). Lanes and a disk cache exclude each
other, so every second mount has a `cache_dir`.
"""

import json
import os
import signal
import subprocess
import sys
import tomllib
import urllib.request
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

from dfs.daemon.mountinfo import mounted_at
from dfs.local.state import HOST
from fuse.lifecycle import mountpoints
from tests.coherence.programs import Place
from tests.csi.driver import Driver, pid_of
from tests.waiting import until

NOBODY = 65534
START_S, END_S = 300.0, 30.0  # sixteen mounts may start at once on one slow processor
CACHE_BYTES = 64 << 20
CONNECTIONS = Path("/sys/fs/fuse/connections")
LOST_SESSION = "has ended: programs wait"
STANDARD_ERROR = 2


def as_user(user: int | None) -> dict[str, object]:
    """Arguments of `subprocess.Popen`."""
    return {} if user is None else {"user": user, "group": user, "extra_groups": []}


def why_nobody_cannot_mount() -> str:
    """An empty text if this process can start a mount as the user `nobody`."""
    if os.geteuid() != 0:
        return "only root can act as another user"
    trial = [sys.executable, "-c", "import dfs, os; os.open('/dev/fuse', os.O_RDWR)"]
    try:
        done = subprocess.run(trial, capture_output=True, text=True, check=False, **as_user(NOBODY))
    except OSError as error:
        return str(error)
    return done.stderr.strip().splitlines()[-1] if done.returncode else ""


class Mount:
    """A process of `dfs mount`. Its files are in `home`, and `client` is the cluster's config.

    With `code`, it runs that built tree of another commit.
    """

    def __init__(
        self,
        number: int,
        home: Path,
        client: Path,
        port: int,
        user: int | None = None,
        code: Path | None = None,
    ) -> None:
        self.number, self.home, self.user, self._port = number, home, user, port
        self.code = code
        self.log, self.config = home / "log", home / "client.toml"
        self.has_cache, self.cache = number % 2 == 1, home / "cache"
        self.path, self.pid, self.device = home, 0, ""
        self._process: subprocess.Popen | None = None
        self._starts, self._earlier_metrics = 0, Counter[str]()
        home.mkdir()
        self._configure(client.read_text())

    def _configure(self, text: str) -> None:
        shared_key = tomllib.loads(text)["key_file"]
        key = self.home / "key"
        key.write_bytes(Path(shared_key).read_bytes())
        key.chmod(0o600)
        lines = [text.replace(shared_key, str(key)), "limits = {local_replicas = 0}"]
        if self.has_cache:
            lines += [f'cache_dir = "{self.cache}"', f"cache_dir_bytes = {CACHE_BYTES}"]
        self.config.write_text("\n".join([*lines, ""]))
        self._give(self.home, key, self.config)

    def _give(self, *paths: Path) -> None:
        if self.user is not None:
            for path in paths:
                os.chown(path, self.user, self.user)

    def place(self, folder: str) -> Place:
        return Place(self.number, self.path / folder, self.user, is_old=self.code is not None)

    def start(self) -> None:
        """Mount at a new path, so that programs of a killed mount cannot go on without locks."""
        self._starts += 1
        self.path = self.home / f"mount-{self._starts}"
        self.path.mkdir()
        self._give(self.path)
        python, where = sys.executable, {}
        if self.code is not None:  # `-m` looks in the working directory first
            python = str(self.code / ".venv/bin/python")
            where = {"cwd": self.code, "env": {**os.environ, "PYTHONPATH": str(self.code)}}
        words = [python, "-m", "dfs.cli.main", "mount", "--foreground", str(self.path)]
        words += [f"--config={self.config}", f"--metrics-listen={HOST}:{self._port}"]
        with self.log.open("a") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self._process = subprocess.Popen(
                words, start_new_session=True, **streams, **where, **as_user(self.user)
            )
        self.pid = self._process.pid

    def wait_ready(self) -> None:
        until(lambda: mounted_at(str(self.path)) or self._process.poll() is not None, START_S)
        mounted = mounted_at(str(self.path))
        assert mounted, f"mount {self.number} has ended: {self.log.read_text()[-1000:]}"
        self.device = mounted.device

    def signal(self, number: signal.Signals) -> None:
        self._process.send_signal(number)

    def save_metrics(self) -> None:
        """Its process is about to be killed."""
        self._earlier_metrics = self.metrics()

    def replace(self) -> None:
        """Have a working mount again after SIGKILL. That must not need an abort."""
        self._process.wait(END_S)
        mountpoints.unmount(str(self.path), lazy=True)
        self.start()
        self.wait_ready()

    def lost_sessions(self) -> int:
        return self.log.read_text(errors="replace").count(LOST_SESSION)

    def metrics(self) -> Counter[str]:
        """The sums over all its processes, as far as they have answered."""
        return self._earlier_metrics + scrape(f"{HOST}:{self._port}")

    def end(self) -> None:
        """Leave no mount and no process, in whatever state they are."""
        if self._process is None:
            return
        self.signal(signal.SIGKILL)
        if mounted_at(str(self.path)):
            abort(self.device or mounted_at(str(self.path)).device, self.home)
            mountpoints.unmount(str(self.path), lazy=True)
        self._process.wait(END_S)
        self._process, self.device = None, ""


class CsiMount(Mount):
    """A node of the CSI driver. Its mount outlives a killed process, and has no metrics."""

    _driver: Driver | None = None

    def start(self) -> None:
        self._starts += 1
        with _errors_into(self.log):
            base = self.home / f"node-{self._starts}"
            self._driver = Driver(SimpleNamespace(root=self.home), base, f"node-{self.number}")

    def wait_ready(self) -> None:
        self.path = self._driver.publish(self._driver.create("shared"))
        self.device, self.pid = mounted_at(str(self.path)).device, pid_of(self.path)

    def signal(self, number: signal.Signals) -> None:
        os.kill(self.pid, number)

    def replace(self) -> None:
        """The driver starts the next process, which answers once it has taken over."""
        ask = "import sys, tests.csi.driver as driver; print(driver.pid_of(sys.argv[1]))"

        def new_pid() -> int:
            words = [sys.executable, "-c", ask, str(self.path)]
            return int(output_within(words, END_S * 2) or 0)

        self.pid = until(new_pid, END_S * 2)

    def metrics(self) -> Counter[str]:
        return Counter()

    def cache_hit_bytes(self) -> int:
        words = [sys.executable, "-m", "dfs.cli.main", f"--config={self.config}"]
        status = output_within([*words, "cache", "status", "--json"], END_S)
        return json.loads(status or "{}").get("hit_bytes", 0)

    def end(self) -> None:
        if self._driver is not None:
            if self.device:
                abort(self.device, self.home)
            self._driver.end()
            self._driver, self.device = None, ""


def output_within(words: list[str], seconds: float) -> str:
    """Run a command that may hang beyond SIGKILL. Its output is empty if it does not end."""
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
    process = subprocess.Popen(words, text=True, **pipes)
    try:
        return process.communicate(timeout=seconds)[0]
    except subprocess.TimeoutExpired:
        process.kill()
        return ""


def scrape(address: str) -> Counter[str]:
    """A process's metrics; none if it does not answer."""
    found = Counter[str]()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with suppress(OSError), opener.open(f"http://{address}/metrics", timeout=10) as answer:
        for line in answer.read().decode().splitlines():
            if line and not line.startswith("#"):
                name, _, value = line.rpartition(" ")
                found[name] = float(value)
    return found


def abort(device: str, scratch: Path) -> None:
    """End a connection of FUSE, which frees all who wait for it."""
    with _connections(scratch) as connections, suppress(FileNotFoundError):
        (connections / device.partition(":")[2] / "abort").write_text("1\n")


@contextmanager
def _connections(scratch: Path) -> Iterator[Path]:
    """The kernel's directory of connections. Containers often lack it, so root mounts its own."""
    if mounted_at(str(CONNECTIONS)) or os.geteuid() != 0:
        yield CONNECTIONS
        return
    own = scratch / "connections"
    own.mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "fusectl", "fusectl", own], check=True)
    try:
        yield own
    finally:
        mountpoints.unmount(str(own), lazy=True)


@contextmanager
def _errors_into(path: Path) -> Iterator[None]:
    """Processes that are started meanwhile get that file as their standard error."""
    before = os.dup(STANDARD_ERROR)
    with path.open("a") as log:
        os.dup2(log.fileno(), STANDARD_ERROR)
    try:
        yield
    finally:
        os.dup2(before, STANDARD_ERROR)
        os.close(before)
