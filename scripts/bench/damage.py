#!/usr/bin/env python3
"""Which kinds of damage and of ordinary work raise an alert, through a mount, S3 and a sync client.

    python scripts/bench/damage.py --documents DIR ... [--only TEXT] [--skip TEXT] [--audit]

It needs root, and the programs that `damage_kinds.py` names. The folders must have real documents
with its endings. Each trial has a user of its own. S3 gets the changes from `rclone sync`. A sync
client that holds the changes counts as an alert.

The delay is from the fiftieth file on; through S3 and the sync client, from the start of the sync
that has it. The alert's command is then run. It must bring all documents back, and leave a
colleague's new file alone. The slow kind takes an hour. Exit code 1 if a target is missed.
"""

import argparse
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import cache, partial
from itertools import count, cycle, islice
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import urlencode

import damage_kinds as kinds
import trio
import urllib3
from damage_kinds import Kind
from directory import local
from namespace import connected

from dfs.admin.alerts import of_all_shards, rewind_command
from dfs.rules.damage.mass_changes import SUSPICIOUS_FILES

DOCUMENTS, SIZES = 60, range(6000, 400_000)
DELAY_MAX_S, QUIET_S, FALSE_ALERTS_MAX = 60.0, 30.0, 1
COLLEAGUE, PASSWORD = 4999, "a long enough password"
DFS = sys.executable, "-m", "dfs.cli.main"


def run(*words: object, **how: Any) -> str:
    command = [str(word) for word in words]
    done = subprocess.run(command, capture_output=True, text=True, check=False, **how)
    if done.returncode:
        raise RuntimeError(f"{shlex.join(command)[-200:]}: {done.stderr[-400:]}")
    return str(done.stdout)


@cache
def documents(folders: tuple[Path, ...], ending: str) -> list[Path]:
    found = (one for folder in folders for one in folder.rglob(f"*.{ending}") if one.is_file())
    fitting = sorted(one for one in found if one.stat().st_size in SIZES)
    if not fitting:
        sys.exit(f"--documents has no *.{ending}")
    return Random(0).sample(fitting, min(DOCUMENTS, len(fitting)))


class Site:
    """A cluster, and the alerts that it has shown, by uid: when first, their id and command."""

    def __init__(self, work: Path, folders: tuple[Path, ...]) -> None:
        self.work, self.mount, self.folders = work, work / "mnt", folders
        printed = local(
            work / "root", "up", "--masters", "1", "--s3", "--web", "--mount", str(self.mount)
        )
        exported = dict(re.findall(r"(\w+)='?([^'\s]+)", printed))
        self.web_url, self.s3_url = exported["DFS_WEB_URL"], exported["AWS_ENDPOINT_URL"]
        self.uids = count(5000)
        self.alerts: dict[int, tuple[float, str, str]] = {}
        self.is_over = threading.Event()

    def dfs(self, *words: object, text: str = "") -> str:
        return run(*DFS, *words, f"--config={self.work}/root/client.toml", input=text)

    async def watch(self) -> None:
        async with connected(self.work / "root", sync=False) as client:
            while not self.is_over.is_set():
                for id, alert in (await of_all_shards(client, print)).items():
                    first_s = self.alerts.get(alert.uid, (time.monotonic(),))[0]
                    self.alerts[alert.uid] = first_s, id, rewind_command(alert)
                await trio.sleep(0.5)


class Mount:
    """One user's way in. Programs work in `folder`, and the cluster has it as `stored`."""

    def __init__(self, site: Site) -> None:
        self.site, self.uid = site, next(site.uids)
        self.home = site.work / f"home-{self.uid}"
        self.folder = self.stored = site.mount / f"of-{self.uid}"
        self.is_held = False

    def begin(self) -> None:
        """Called once the folder exists."""

    def sync(self) -> None:
        run("sync", "-f", self.folder)

    def shell(self, script: str) -> None:
        wheel = next(Path("/usr/share/python-wheels").glob("setuptools*.whl"), "")
        own = {"HOME": self.home, "T": self.home / "scratch", "WHEEL": wheel, "KEY": "ab" * 32}
        variables = {name: str(value) for name, value in own.items()}
        variables |= {"RESTIC_PASSWORD": "x", "PATH": os.environ["PATH"] + ":/usr/sbin"}
        who = {"user": self.uid, "group": self.uid, "extra_groups": []}
        run("bash", "-ec", script, cwd=self.folder, env=variables, **who)


class S3(Mount):
    def __init__(self, site: Site) -> None:
        super().__init__(site)
        self.folder, self.stored = self.home / "files", site.mount / f"s3/of-{self.uid}"

    def begin(self) -> None:
        key = json.loads(self.site.dfs("s3", "key", "create", "--uid", self.uid, "--json"))
        about = f"access_key_id={key['access_key']},secret_access_key={key['secret_key']}"
        self._remote = f":s3,provider=Other,endpoint='{self.site.s3_url}',{about}:of-{self.uid}"

    def sync(self) -> None:
        run("rclone", "sync", "--config=", "--checksum", "--skip-links", self.folder, self._remote)


class SyncClient(Mount):
    def __init__(self, site: Site) -> None:
        super().__init__(site)
        self.folder, self.stored = self.home / "files", site.mount / f"home/u{self.uid}"

    def begin(self) -> None:
        name, url = f"u{self.uid}", self.site.web_url
        self.site.dfs("user", "create", name, "--uid", self.uid, "--password-stdin", text=PASSWORD)
        headers, form = {"Sec-Fetch-Site": "same-origin"}, {"name": name, "password": PASSWORD}
        login = urllib3.request(
            "POST", f"{url}/login", body=urlencode(form), headers=headers, redirect=False
        )
        headers["Cookie"] = login.headers["Set-Cookie"].partition(";")[0]
        made = urllib3.request("POST", f"{url}/api/v1/tokens", json={"name": "a"}, headers=headers)
        self.drive("login", url, "--token", made.json()["token"], "--device", "laptop")
        self.drive("add", self.folder)

    def drive(self, *words: object) -> str:
        who = {"user": self.uid, "group": self.uid, "extra_groups": []}
        return run(*DFS, "drive", *words, env={"HOME": str(self.home)}, cwd=self.home, **who)

    def sync(self) -> None:
        """Many removals are held, too. They are no alert, so the user confirms them."""
        try:
            self.drive("run", "--once")
        except RuntimeError:
            status = json.loads((self.folder / ".dfs/status.json").read_text())["status"]
            self.is_held = any(status["held_changes"])
            if any(status["held"]) and not self.is_held:
                self.drive("confirm", self.folder)
                self.sync()


def contents(folder: Path) -> dict[Path, bytes]:
    return {
        one.relative_to(folder): one.read_bytes() for one in folder.glob("[abc]/*") if one.is_file()
    }


def prepare(way: Mount, kind: Kind) -> list[str]:
    """Returns the documents' paths."""
    pools = [cycle(documents(way.site.folders, ending)) for ending in kind.endings]
    paths = list[str]()
    way.home.mkdir()
    for number, pool in enumerate(islice(cycle(pools), DOCUMENTS)):
        source = next(pool)
        paths.append(f"{'abc'[number * 3 // DOCUMENTS]}/{number}{source.suffix}")
        (way.folder / paths[-1]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(source, way.folder / paths[-1])
    run("chown", "-R", f"{way.uid}:{way.uid}", way.home, way.folder)
    way.begin()
    way.shell(kind.setup)
    way.sync()
    way.site.dfs("snapshot", "create", f"before-{way.uid}")
    return paths


def replay(way: Mount, kind: Kind, paths: list[str]) -> float:
    """Returns when the fiftieth file was changed, at the latest."""
    fiftieth_s = time.monotonic()
    batches = [paths[: SUSPICIOUS_FILES - 1], paths[SUSPICIOUS_FILES - 1 :]]
    if kind.pause_s:
        batches = [[path] for path in paths[:SUSPICIOUS_FILES]]
    for place, batch in enumerate(batches if kind.each else ()):
        if way.site.is_over.wait(kind.pause_s * bool(place)):
            break
        fiftieth_s = time.monotonic()
        way.shell(f"for f in {' '.join(batch)}; do {kind.each}; done")
        if kind.pause_s:
            way.sync()
        if way.is_held:
            return fiftieth_s
    way.shell(kind.once)
    if way.folder != way.stored and not kind.pause_s:
        fiftieth_s = time.monotonic()
    way.sync()
    return fiftieth_s


def try_damage(site: Site, kind: Kind, make: type[Mount]) -> str:
    way = make(site)
    paths = prepare(way, kind)
    good, fiftieth_s = contents(way.folder), replay(way, kind, paths)
    while not way.is_held and way.uid not in site.alerts:
        if time.monotonic() > fiftieth_s + DELAY_MAX_S:
            return "MISSED"
        time.sleep(0.2)
    (new := way.stored / "a/colleague's").write_bytes(b"work")
    os.chown(new, COLLEAGUE, COLLEAGUE)
    if isinstance(way, SyncClient) and way.is_held:
        result = "held"
        way.drive("undo", way.folder)
        way.sync()
    else:
        result = f"{max(0, site.alerts[way.uid][0] - fiftieth_s):.0f} s"
        site.dfs(*shlex.split(site.alerts[way.uid][2])[1:], "--yes")
    if way.uid in site.alerts:
        site.dfs("snapshot", "dismiss", site.alerts[way.uid][1])
    after = contents(way.stored)
    lacking = sum(after.get(path) != data for path, data in good.items())
    if kind.pause_s and way.is_held:  # the files before the hold are in the cluster
        return f"held after {lacking} files"
    return (
        result + f", {lacking} NOT BACK" * bool(lacking) + ", COLLEAGUE'S LOST" * (not new.exists())
    )


def try_work(site: Site, kind: Kind, make: type[Mount]) -> Mount:
    way = make(site)
    replay(way, kind, prepare(way, kind))
    return way


def measure(site: Site, chosen: argparse.Namespace) -> bool:
    """Prints the table. Returns whether all targets are met."""
    ways, damage = (Mount, S3, SyncClient), (*kinds.DAMAGE, *kinds.FURTHER_DAMAGE)
    every = (*damage, *kinds.WORK, *kinds.FURTHER_WORK)
    wanted = [
        one
        for one in every
        if re.search(chosen.only, one.name) and not re.search(chosen.skip, one.name)
    ]
    slow, quick = ThreadPoolExecutor(len(ways)), ThreadPoolExecutor(chosen.at_once)
    with ExitStack() as stack:
        for pool in (slow, quick):
            stack.callback(pool.shutdown, wait=False, cancel_futures=True)
        trials = {
            kind: [
                (slow if kind.pause_s else quick).submit(
                    try_damage if kind in damage else try_work, site, kind, way
                )
                for way in ways
            ]
            for kind in wanted
        }
        for kind, futures in trials.items():
            for error in filter(None, (future.exception() for future in futures)):
                print(f"{kind.name}: {error}", file=sys.stderr)
            print(f"done: {kind.name}", file=sys.stderr)
    time.sleep(QUIET_S)
    print("| kind | mount | S3 | sync client |\n|---|---|---|---|")
    missed = false_alerts = 0
    for kind, futures in trials.items():
        cells = ["FAILED" if one.exception() else cell_of(site, one.result()) for one in futures]
        is_further = kind in (*kinds.FURTHER_DAMAGE, *kinds.FURTHER_WORK)
        print(f"| {kind.name}{' (further)' * is_further} | {' | '.join(cells)} |")
        missed += kind in kinds.DAMAGE and any(re.search("[A-Z]{4}", cell) for cell in cells)
        false_alerts += kind in kinds.WORK and cells != ["none"] * len(ways)
    return not missed and false_alerts <= FALSE_ALERTS_MAX


def cell_of(site: Site, result: str | Mount) -> str:
    if isinstance(result, str):
        return result
    return "HELD" if result.is_held else "ALERT" if result.uid in site.alerts else "none"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--documents", type=Path, nargs="+", required=True)
    parser.add_argument("--only", default="", help="a regular expression for the kinds' names")
    parser.add_argument("--skip", default="^$", help="the same, for kinds to leave out")
    parser.add_argument("--audit", action="store_true", help="with the audit trail, and so --by")
    parser.add_argument("--at-once", type=int, default=4, help="trials; default: %(default)s")
    chosen = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # and take all down
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dfs-damage-")))
        work.chmod(0o755)
        stack.callback(local, work / "root", "down", "--force", "--purge", "--yes")
        site = Site(work, tuple(chosen.documents))
        if chosen.audit:
            site.dfs("audit", "on")
        (watcher := threading.Thread(target=partial(trio.run, site.watch))).start()
        stack.callback(watcher.join)
        stack.callback(site.is_over.set)
        is_met = measure(site, chosen)
    sys.exit(0 if is_met else 1)


if __name__ == "__main__":
    main()
