#!/usr/bin/env python3
"""`dfs drive` beside Syncthing, Unison and rclone bisync, on loopback in one run.

    drive.py [--only NAME,...] [--files N] [--runs N] [--scale N] [--work DIR]

Each system keeps two folders equal. Its traffic passes through a relay that counts bytes; dfs has
one for each device. Syncthing has discovery, relays, reports and upgrades off, and its shortest
delay for events. Unison and rclone do not watch, so their time is that of one call.
The systems take turns, and each figure is the median of the runs.

With --scale, dfs uploads N files and ten times as many, downloads them, and idles with them.
Exit code 1 if a figure misses its target.
"""

import argparse
import os
import re
import select
import shutil
import socket
import socketserver
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import processes
from directory import local
from table import markdown, shown

from dfs.remote.drive.scanner import EVERYTHING_S

LARGE_BYTES, CHANGES, PATIENCE_S, IDLE_S = 200 * 10**6, 5, 300.0, 30.0
CHANGE, FROM_MOUNT = "a small change, s", "… from a mount, s"
UP, DOWN = "an insertion into 200 MB: the writer's link, KB", "… the reader's link, KB"
SMALL, IDLE_SHARE, IDLE_MB = "small files, s", "then idle, % of a core", "then idle, MB"
DFS = sys.executable, "-m", "dfs.cli.main", "drive"
SYNCTHING = """<configuration version="36">
  <folder id="bench" path="{folder}" fsWatcherEnabled="true" fsWatcherDelayS="1">
    <device id="{own}"/><device id="{other}"/>
  </folder>
  <device id="{own}"/><device id="{other}"><address>{address}</address></device>
  <gui enabled="false"/>
  <options>
    <listenAddress>tcp://127.0.0.1:{port}</listenAddress>
    <globalAnnounceEnabled>false</globalAnnounceEnabled>
    <localAnnounceEnabled>false</localAnnounceEnabled>
    <relaysEnabled>false</relaysEnabled><natEnabled>false</natEnabled>
    <stunKeepaliveStartS>0</stunKeepaliveStartS><startBrowser>false</startBrowser>
    <urAccepted>-1</urAccepted><crashReportingEnabled>false</crashReportingEnabled>
    <autoUpgradeIntervalH>0</autoUpgradeIntervalH><setLowPriority>false</setLowPriority>
    <reconnectionIntervalS>5</reconnectionIntervalS>
  </options>
</configuration>"""


class Relay(socketserver.ThreadingTCPServer):
    """Passes connections on to a port on loopback, and counts the bytes of both directions."""

    daemon_threads = True

    def __init__(self, target: int) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self._target, self.port, self.counts = target, self.server_address[1], list[int]()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, near: Any, _: Any) -> None:
        with suppress(OSError), socket.create_connection(("127.0.0.1", self._target)) as far:
            for one in (near, far):
                one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                for source in select.select([near, far], [], [])[0]:
                    if not (data := source.recv(1 << 20)):
                        return
                    self.counts.append(len(data))
                    (far if source is near else near).sendall(data)


class System(NamedTuple):
    """`run` has the folders synced, where that does not happen by itself."""

    relays: list[Relay]
    run: Callable[[], object] = lambda: None
    mount: Path | None = None


def call(*words: object, **how: Any) -> str:
    command = [str(word) for word in words]
    return str(subprocess.run(command, check=True, capture_output=True, text=True, **how).stdout)


@contextmanager
def running(*words: object, **how: Any) -> Iterator[int]:
    quiet: dict[str, Any] = dict.fromkeys(("stdout", "stderr"), subprocess.DEVNULL)
    with subprocess.Popen([str(word) for word in words], **quiet, **how) as process:
        try:
            yield process.pid
        finally:
            process.terminate()


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def until(holds: Callable[[], object], pause_s: float = 0.005) -> None:
    end_s = time.monotonic() + PATIENCE_S
    while not holds():
        if time.monotonic() > end_s:
            raise TimeoutError("the change has not arrived")
        time.sleep(pause_s)


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


# -- the systems


def cluster(stack: ExitStack, work: Path) -> tuple[int, str]:
    """Start one. Returns its gateway's port and a token."""
    stack.callback(local, work / "root", "down", "--force", "--purge", "--yes")
    printed = local(work / "root", "up", "--web", "--mount", str(work / "mount"))
    url, token = re.findall(r"^export DFS_WEB_(?:URL|TOKEN)=(\S+)$", printed, re.MULTILINE)
    return int(url.rpartition(":")[2]), token


def turn_dumps_off(root: Path) -> None:
    """The masters' first hourly dump would take one of the cores from just one measurement."""
    local(root, "down")
    for path in root.glob("master*.toml"):
        path.write_text(f"{path.read_text()}\n[limits]\nsnapshot_interval_s = 0\n")
    local(root, "up")


def device(folder: Path, port: int, token: str, path: str = "/bench") -> dict[str, str]:
    """Log in, and return the device's environment."""
    (shared := folder.parent / f"mount{path}").mkdir(exist_ok=True)
    shared.chmod(0o777)
    variables = os.environ | {"XDG_CONFIG_HOME": f"{folder}.config"}
    call(*DFS, "login", f"http://127.0.0.1:{port}", "--token", token, env=variables)
    call(*DFS, "add", folder, path, env=variables)
    return variables


def dfs(stack: ExitStack, work: Path) -> System:
    port, token = cluster(stack, work)
    relays = [Relay(port), Relay(port)]
    for name, relay in zip("ab", relays, strict=True):
        stack.enter_context(running(*DFS, "run", env=device(work / name, relay.port, token)))
    return System(relays, mount=work / "mount" / "bench")


def syncthing(stack: ExitStack, work: Path) -> System:
    homes, ports = [work / "a.home", work / "b.home"], [free_port(), free_port()]
    for home in homes:
        call("syncthing", "generate", "--home", home, "--no-default-folder", "--skip-port-probing")
    ids = [call("syncthing", "serve", "--home", home, "--device-id").strip() for home in homes]
    relay = Relay(ports[1])
    for n, address in ((1, "dynamic"), (0, f"tcp://127.0.0.1:{relay.port}")):
        about = {"own": ids[n], "other": ids[1 - n], "address": address, "port": ports[n]}
        (homes[n] / "config.xml").write_text(SYNCTHING.format(folder=work / "ab"[n], **about))
        options = "--no-browser", "--no-restart", "--no-upgrade"
        stack.enter_context(running("syncthing", "serve", "--home", homes[n], *options))
        until(partial(is_listening, ports[n]), 0.1)
    return System([relay])


def unison(stack: ExitStack, work: Path) -> System:
    port, variables = free_port(), os.environ | {"UNISON": str(work / "archives")}
    stack.enter_context(running("unison", "-listen", "127.0.0.1", "-socket", port, env=variables))
    until(partial(is_listening, port), 0.1)
    relay = Relay(port)
    roots = work / "a", f"socket://127.0.0.1:{relay.port}/{work / 'b'}"
    return System([relay], partial(call, "unison", *roots, "-batch", "-silent", env=variables))


def rclone(stack: ExitStack, work: Path) -> System:
    port, variables = free_port(), os.environ | {"HOME": str(work)}
    serve = "rclone", "serve", "sftp", work / "b", "--addr", f"127.0.0.1:{port}"
    stack.enter_context(running(*serve, "--user", "u", "--pass", "p", env=variables))
    until(partial(is_listening, port), 0.1)
    relay, password = Relay(port), call("rclone", "obscure", "p").strip()
    remote = "--sftp-host=127.0.0.1", f"--sftp-port={relay.port}", "--sftp-user=u"
    words = "rclone", "bisync", work / "a", ":sftp:", *remote, f"--sftp-pass={password}", "--force"
    call(*words, "--resync", env=variables)
    return System([relay], partial(call, *words, env=variables))


SYSTEMS = {"dfs": dfs, "syncthing": syncthing, "unison": unison, "rclone": rclone}


# -- the figures


def make_files(top: Path, count: int) -> None:
    random = Random(count)
    for number in range(count):
        (folder := top / str(number // 100)).mkdir(parents=True, exist_ok=True)
        (folder / f"{number}.dat").write_bytes(random.randbytes(4096))


def count_files(top: Path) -> int:
    return sum(name.endswith(".dat") for _, _, names in os.walk(top) for name in names)


def has(path: Path, data: bytes) -> bool:
    with suppress(FileNotFoundError):
        return path.stat().st_size == len(data) and path.read_bytes() == data
    return False


def measure(system: System, work: Path, files: int) -> dict[str, float]:
    def arrival_s(source: Path, data: bytes, pause_s: float = 0.005) -> float:
        time.sleep(2.5)  # until the last change is over
        if len(data) > 1 << 20:  # no system shall see a part of it
            (work / "new").write_bytes(data)
            (work / "new").rename(source)
        else:
            source.write_bytes(data)
        began_s = time.monotonic()
        system.run()
        until(partial(has, work / "b" / source.name, data), pause_s)
        return time.monotonic() - began_s

    found = {}
    for line, folder in ((CHANGE, work / "a"), (FROM_MOUNT, system.mount)):
        if folder is not None:
            times = [arrival_s(folder / "note", line.encode() * n) for n in range(1, CHANGES + 2)]
            found[line] = statistics.median(times[1:])
    large = Random(1).randbytes(LARGE_BYTES)
    arrival_s(work / "a" / "large", large, 0.2)
    time.sleep(5)
    before = [sum(relay.counts) for relay in system.relays]
    arrival_s(work / "a" / "large", large[: 10**8] + b"inserted" * 100 + large[10**8 :], 0.2)
    time.sleep(5)
    used = [(sum(one.counts) - old) / 1000 for one, old in zip(system.relays, before, strict=True)]
    found[UP], found[DOWN] = used[0], used[-1]
    make_files(work / "many", files)
    os.sync()
    began_s = time.monotonic()
    (work / "many").rename(work / "a" / "many")
    system.run()
    until(lambda: count_files(work / "b" / "many") == files, 0.25)
    return found | {SMALL: time.monotonic() - began_s}


def medians(runs: Sequence[dict[str, float]]) -> dict[str, float]:
    return {line: statistics.median(run[line] for run in runs) for line in runs[0]}


def one_run(work: Path, name: str, files: int) -> dict[str, float]:
    for folder in "ab":
        (work / folder).mkdir(parents=True)
        (work / folder / "first").touch()  # rclone refuses an empty folder
    print(f"measuring {name} …", end=" ", file=sys.stderr, flush=True)
    with ExitStack() as stack:
        found = measure(SYSTEMS[name](stack, work), work, files)
    print(*map(shown, found.values()), file=sys.stderr)
    shutil.rmtree(work)
    return found


def compare(work: Path, names: Sequence[str], files: int, runs: int) -> bool:
    turns = [{name: one_run(work / name, name, files) for name in names} for _ in range(runs)]
    found = {name: medians([turn[name] for turn in turns]) for name in names}
    peer = found.get("syncthing", {})
    targets = {CHANGE: min(1, peer.get(CHANGE, 1)), FROM_MOUNT: 1, UP: 400, DOWN: 400}
    targets[SMALL] = peer.get(SMALL, PATIENCE_S)
    rows = [[line, *(shown(one.get(line)) for one in found.values())] for line in targets]
    rows = [[*row, f"< {shown(most)}"] for row, most in zip(rows, targets.values(), strict=True)]
    print(markdown([["", *found, "target"], ["---", *["---:"] * (len(found) + 1)], *rows]))
    return all(found.get("dfs", {}).get(line, 0) < most for line, most in targets.items())


def memory_mb(pid: int, field: str) -> float:
    kib = Path(f"/proc/{pid}/status").read_text().partition(f"{field}:")[2].split()[0]
    return int(kib) * 1024 / 1e6


def first_sync(variables: dict[str, str]) -> dict[str, float]:
    """Measure one process. Its idle share of a core includes the periodic scan."""

    def seconds(work: Callable[[], object]) -> tuple[float, float]:
        began_s, used_s = time.monotonic(), processes.processor_s(pid)
        work()
        return time.monotonic() - began_s, processes.processor_s(pid) - used_s

    check = partial(call, *DFS, "status", "--wait", env=variables)
    with running(*DFS, "run", env=variables) as pid:
        until(lambda: "not running" not in call(*DFS, "status", env=variables))
        took_s, used_s = seconds(check)
        time.sleep(5)  # fresh files are summed again
        check()
        scan_s = statistics.median(seconds(check)[1] for _ in range(3))
        idle_s = seconds(partial(time.sleep, IDLE_S))[1]
        return {
            "s": took_s,
            "the client's processor s": used_s,
            "peak MB": memory_mb(pid, "VmHWM"),
            "a full scan, processor s": scan_s,
            IDLE_SHARE: 100 * (scan_s / EVERYTHING_S + idle_s / IDLE_S),
            IDLE_MB: memory_mb(pid, "VmRSS"),
        }


def up_and_down(work: Path, port: int, token: str, count: int, run: int) -> dict[str, float]:
    print(f"measuring {count} files …", file=sys.stderr)
    name, found = f"{count}-{run}", {}
    make_files(work / f"upload-{name}", count)
    for what in ("upload", "download"):
        variables = device(work / f"{what}-{name}", port, token, f"/{name}")
        found |= {f"{what}: {line}": n for line, n in first_sync(variables).items()}
    assert count_files(work / f"download-{name}") == count
    return found


def scale(work: Path, files: int, runs: int) -> bool:
    with ExitStack() as stack:
        measured = partial(up_and_down, work, *cluster(stack, work))
        turn_dumps_off(work / "root")
        few = medians([measured(files, run) for run in range(runs)])
        many = measured(10 * files, 0)
    rows = [[line, *map(shown, (few[line], many[line], many[line] / few[line]))] for line in few]
    head = ["", f"{files:,} files", f"{10 * files:,} files", "factor (≤ 12)"]
    print(markdown([head, ["---", *["---:"] * 3], *rows]))
    is_linear = all(many[line] <= 12 * few[line] for line in few)
    return is_linear and all(
        many[f"{what}: {IDLE_SHARE}"] < 1 and many[f"{what}: {IDLE_MB}"] < 150
        for what in ("upload", "download")
    )


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default=",".join(SYSTEMS), metavar="NAME,...")
    parser.add_argument("--files", type=int, default=10_000, help="small ones, of 4 KiB")
    parser.add_argument("--runs", type=int, default=3, help="with --scale: of the smaller size")
    parser.add_argument("--scale", type=int, metavar="N")
    parser.add_argument("--work", type=Path, metavar="DIR", help="where the folders are")
    arguments = parser.parse_args()
    names = [] if arguments.scale else arguments.only.split(",")
    for name in names:
        if name not in SYSTEMS or (name != "dfs" and not shutil.which(name)):
            parser.error(f"{name} is no installed system of {', '.join(SYSTEMS)}")
    with tempfile.TemporaryDirectory(dir=arguments.work) as work:
        if arguments.scale:
            return not scale(Path(work), arguments.scale, arguments.runs)
        return not compare(Path(work), names, arguments.files, arguments.runs)


if __name__ == "__main__":
    sys.exit(main())
