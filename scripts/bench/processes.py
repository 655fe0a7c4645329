"""The processes that serve a mount, by what they do, and the processor time that they use."""

import json
import os
import re
import subprocess
import time
from collections import defaultdict
from pathlib import Path

Serving = dict[int, str]  # process -> role
Shares = dict[str, float]  # role -> processor time, per second or altogether
ROLES = ("client", "masters", "chunkservers")
LOOPS = {"client": "mount's loop", "chunkservers": "chunkserver's loop"}  # by role
IDLE_S = 4.0


def of_cluster(root: Path) -> Serving:
    """Those that `dfs local` has started, from its pid files."""
    roles = {"mount": "client", "master": "masters", "chunkserver": "chunkservers"}
    found = {}
    for file in (root / "run").glob("*.json"):
        if role := roles.get(file.stem.partition("-")[0]):
            found[int(json.loads(file.read_text())["pid"])] = role
    return found


def of_peer(script: Path, mount: Path, environment: dict[str, str]) -> Serving:
    """Those that `SCRIPT pids MOUNT` lists, a line for each: name and number."""
    roles = {"client": "client", "chunkserver": "chunkservers", "brick": "chunkservers"}
    command: list[str | Path] = [script, "pids", mount]
    listed = subprocess.run(command, env=environment, check=True, capture_output=True, text=True)
    lines = [line.split() for line in listed.stdout.splitlines()]
    return {int(pid): roles.get(name.rstrip("0123456789"), "masters") for name, pid in lines}


def of_mount(path: Path) -> Serving:
    """The client, and the servers if `dfs local` has started them; none for a local directory."""
    process = serving(mount_point(path))
    if process is None:
        return {}
    words = Path(f"/proc/{process}/cmdline").read_bytes().rstrip(b"\0").decode()
    root = Path(words.partition("--config ")[2]).parent
    return {process: "client"} | of_cluster(root)


def mount_point(path: Path) -> Path:
    return path if os.path.ismount(path) else mount_point(path.parent)


def serving(mount: Path) -> int | None:
    """The newest process that has the mount point in its command line.

    One that was unmounted a moment ago may still be there. dfs and MooseFS write themselves new
    command lines, in which spaces separate the words: "dfs mount DIRECTORY --config FILE" and
    "mfsmount (mounted on: DIRECTORY)".
    """
    found = {}
    word = re.compile(rb"(?:^|[\0 ])" + re.escape(os.fsencode(mount)) + rb"(?:[\0 )]|$)")
    for process in Path("/proc").glob("[0-9]*"):
        try:
            if word.search((process / "cmdline").read_bytes()):
                started = (process / "stat").read_text().rpartition(")")[2].split()[19]
                found[int(started), int(process.name)] = int(process.name)
        except OSError:  # it has ended meanwhile
            continue
    return found[max(found)] if found else None


def processor_s(process: int) -> float:
    """Of all its threads, those that have ended as well: see clock_getcpuclockid(3)."""
    return time.clock_gettime(~process << 3 | 2)


def used(serving: Serving, before_s: dict[int, float]) -> Shares:
    """Seconds by role since `before_s` was read."""
    shares: Shares = defaultdict(float)
    for process, role in serving.items():
        shares[role] += processor_s(process) - before_s[process]
    return dict(shares)


def read(serving: Serving) -> dict[int, float]:
    return {process: processor_s(process) for process in serving}


def read_loops(serving: Serving) -> dict[int, float]:
    """The seconds of the first thread of each mount and chunkserver: in dfs, its event loop."""
    files = {one: Path(f"/proc/{one}/schedstat") for one, role in serving.items() if role in LOOPS}
    return {one: int(f.read_text().split()[0]) / 1e9 for one, f in files.items() if f.exists()}


def used_by_loops(serving: Serving, before_s: dict[int, float]) -> Shares:
    """Seconds of the busiest loop of each role since `before_s` was read."""
    shares: Shares = {}
    for process, now_s in read_loops(serving).items():
        loop = LOOPS[serving[process]]
        shares[loop] = max(shares.get(loop, 0.0), now_s - before_s[process])
    return shares


def idle_shares(systems: dict[str, Serving]) -> dict[str, Shares]:
    """What each system uses in a second in which nobody wants anything of it."""
    before_s, began = {name: read(serving) for name, serving in systems.items()}, time.monotonic()
    time.sleep(IDLE_S)
    took_s = time.monotonic() - began
    return {
        name: {role: share / took_s for role, share in used(serving, before_s[name]).items()}
        for name, serving in systems.items()
    }
