"""A real cluster with many mounts, on which scenes are played and checked.

Each scene gets a new folder, which is removed afterwards. When a program is stuck, the evidence is
saved before anything is killed.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path
from time import monotonic

from dfs.local.state import PORTS
from fuse.lifecycle import mountpoints
from tests.coherence import programs, scenes
from tests.coherence.checker import Violation, violations
from tests.coherence.history import Act, Call, History
from tests.coherence.mounts import NOBODY, CsiMount, Mount, output_within
from tests.coherence.programs import Job, Limits, Place, Program
from tests.coherence.scenes import Places, Scene
from tests.local.driver import Local
from tests.waiting import until

MOUNTS_MAX = 16
DUMP_S = 5.0  # for a mount to log its tasks
ASK_FOR_TASKS = "import os, sys; os.setxattr(sys.argv[1], 'fuse_stacktrace', b'')"


@dataclass(frozen=True)
class Shape:
    mounts: int
    unprivileged: int = 0  # so many of the last mounts are those of the user `nobody`
    csi: bool = False
    masters: int = 1
    chunkservers: int = 3
    base_port: int | None = None
    old: int = 0  # so many of the first mounts run `old_code`, the built tree of another commit
    old_code: Path | None = None
    owner: int | None = None  # this user starts the cluster, and runs all programs


@dataclass(frozen=True)
class Outcome:
    history: History
    violations: list[Violation]

    @property
    def is_stuck(self) -> bool:
        return any(call.act is Act.STUCK for call in self.history.calls)


class Cluster:
    def __init__(self, base: Path, shape: Shape, evidence: Path) -> None:
        self.base, self.shape, self.evidence = base, shape, evidence
        self.local = Local(base)
        self.local.base_port = shape.base_port or self.local.base_port
        self.mounts: list[Mount] = []
        self._folders = count(1)

    def start(self) -> None:
        shape, client = self.shape, self.local.root / "client.toml"
        self.local.uid = shape.owner
        self.local.ok("up", "--masters", shape.masters, "--chunkservers", shape.chunkservers)
        self.local.uid = None
        self.command("trash", "keep", "/", "--days", 0)
        # `dfs local` keeps these for the metrics of its own mounts, of which there are none.
        first_port = self.local.base_port + PORTS - 2 * MOUNTS_MAX
        if shape.unprivileged == shape.mounts:
            _open_to_all(Mount(0, self.base / "first", client, first_port))
        for number in range(shape.mounts):
            user = NOBODY if number >= shape.mounts - shape.unprivileged else None
            kind, home = CsiMount if shape.csi else Mount, self.base / f"node-{number}"
            code = shape.old_code if number < shape.old else None
            self.mounts.append(kind(number, home, client, first_port + number, user, code))
        self.mount_anew()

    def mount_anew(self) -> None:
        """Replace all mounts, in whatever state they are."""
        for step in ("end", "start", "wait_ready"):
            for mount in self.mounts:
                getattr(mount, step)()

    def command(self, *words: object, codes: tuple[int, ...] = (0,)) -> str:
        done = self.local.dfs("--config", self.local.root / "client.toml", *words)
        assert done.returncode in codes, f"dfs {' '.join(map(str, words))}: {done.stderr.strip()}"
        return done.stdout

    def play(
        self,
        make: Callable[[Places], Scene],
        limits: Limits,
        disturb: Callable[[History], None] | None = None,
    ) -> Outcome:
        """Play and check a scene. `disturb` runs beside it, and adds its faults to the history."""
        folder, history, began = f"scene-{next(self._folders)}", History(), monotonic()
        lost_before = [mount.lost_sessions() for mount in self.mounts]

        def places() -> list[Place]:
            found = [mount.place(folder) for mount in self.mounts]
            return [replace(place, user=self.shape.owner or place.user) for place in found]

        def run(work: Callable[[Program], None]) -> list[Call]:
            return programs.run([Job(work, places()[0])], limits, on_stuck=self.save_evidence)

        history.calls += run(_makes_the_folder)
        if not any(call.act in (Act.ERROR, Act.STUCK) for call in history.calls):
            meanwhile = (lambda: disturb(history)) if disturb else (lambda: None)
            calls = scenes.play(
                make(places()), limits, places, meanwhile=meanwhile, on_stuck=self.save_evidence
            )
            history.calls += calls
        for mount, before in zip(self.mounts, lost_before, strict=True):
            if mount.lost_sessions() > before:
                _note_lost_session(history, mount.number, began)
        if not any(call.act is Act.STUCK for call in history.calls):
            history.calls += [_without_excuse(call) for call in run(_removes_the_folder)]
        return Outcome(history, violations(history))

    def save_evidence(self, pids: dict[str, int]) -> None:
        """Save the kernel's stacks of these programs and of the mounts, their tasks, and logs."""
        self.evidence.mkdir(parents=True, exist_ok=True)
        everyone = pids | {f"mount {mount.number}": mount.pid for mount in self.mounts}
        with (self.evidence / "stacks.txt").open("a") as file:
            for name, pid in everyone.items():
                file.write(f"== {name}, pid {pid}\n{_stacks(pid)}\n")
        for mount in self.mounts:
            if mount.user is None:  # a mount obeys only root, whom a user's mount does not let in
                output_within([sys.executable, "-c", ASK_FOR_TASKS, str(mount.path)], DUMP_S)
        self.save_logs()

    def save_logs(self) -> None:
        self.evidence.mkdir(parents=True, exist_ok=True)
        for mount in self.mounts:
            with suppress(FileNotFoundError):
                shutil.copy(mount.log, self.evidence / f"mount-{mount.number}.log")
        for log in self.local.root.glob("log*/*"):
            shutil.copy(log, self.evidence)

    def servers(self, role: str) -> list[dict]:
        status = json.loads(self.local("status", "--json").stdout)
        return [process for process in status["processes"] if process["role"] == role]

    def disk_bytes(self) -> int:
        """Of the servers and the disk caches. A mountpoint might hang, so none is looked at."""
        folders = [self.local.root, *(mount.cache for mount in self.mounts)]
        used = subprocess.run(["du", "-scB1", *folders], capture_output=True, check=False)
        return int(used.stdout.splitlines()[-1].split()[0])


def _open_to_all(mount: Mount) -> None:
    """Let everybody write to the root directory."""
    try:
        mount.start()
        mount.wait_ready()
        mount.path.chmod(0o777)
        mountpoints.sync_all(str(mount.path))
        mount.signal(signal.SIGTERM)
        until(lambda: not mountpoints.mounted_at(str(mount.path)))
    finally:
        mount.end()


def _note_lost_session(history: History, mount: int, began: float) -> None:
    """A fault of the mount itself may cost its session. Any other cause is a breach of C6."""
    stops = [stop.began for stop in history.stops if stop.mount == mount]
    history.losses[mount] = min(stops, default=began)
    if not stops:
        note = f"mount {mount} lost its session, although it was neither paused nor killed"
        history.calls.append(Call(Act.ERROR, -1, "the cluster", began, began, note=note))


def _without_excuse(call: Call) -> Call:
    return replace(call, mount=-1)


def _makes_the_folder(me: Program) -> None:
    me.directory.mkdir()
    os.fsync(os.open(me.directory, os.O_RDONLY))


def _removes_the_folder(me: Program) -> None:
    for entry in list(me.directory.iterdir()):  # of which there may be thousands
        if entry.is_dir():
            shutil.rmtree(entry)
        else:
            entry.unlink()
        me.advance()
    me.directory.rmdir()


def _stacks(pid: int) -> str:
    lines = []
    for task in sorted(Path(f"/proc/{pid}/task").glob("*")):
        for name in ("stat", "wchan", "syscall", "stack"):
            with suppress(OSError):  # the thread has ended, or this kernel or user lacks the file
                text = (task / name).read_text().rstrip()
                lines.append(" ".join(text.split()[:3]) if name == "stat" else text)
    return "\n".join(lines)


@contextmanager
def running(shape: Shape, evidence: Path) -> Iterator[Cluster]:
    """A cluster in a temporary directory. Nothing of it stays but what is saved in `evidence`."""
    base = Path(tempfile.mkdtemp(prefix="dfs-coherence-")).resolve()
    base.chmod(0o755)
    cluster = Cluster(base, shape, evidence)
    with ExitStack() as ending:  # each step is taken, even if one before it fails
        ending.callback(subprocess.run, ["rm", "-rf", "--one-file-system", base], check=False)
        ending.callback(cluster.local, "down", "--force")
        try:
            cluster.start()
            yield cluster
        finally:
            for mount in cluster.mounts:
                ending.callback(mount.end)
