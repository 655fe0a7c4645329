#!/usr/bin/env python3
"""Search, the audit trail and a folder of photos, each on a local cluster of its own.

    office.py [--parts search audit photos] [--documents 100000] [--photos 5000] [--work DIR]

search: documents of 400 words, by Zipf's law, beside `grep -r` over a copy on the local disk.
audit: changes of names through a mount, with the trail off and on in turns.
photos: Chromium opens a folder twice, beside a new profile that has no cache. Needs root.
"""

import argparse
import io
import itertools
import json
import os
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random
from urllib.parse import quote, urlsplit

from directory import local, resident_mib
from PIL import Image
from playwright.sync_api import BrowserContext, sync_playwright
from table import markdown, shown
from web import WebDav

WORDS, VOCABULARY, IN_A_FOLDER = 400, 50_000, 100
NAMES, TURNS = 4000, 15
PASSWORD = "a long enough password"
SCREEN_IS_FULL = """() => {
  const all = [...document.querySelectorAll('.tiles img')];
  const seen = all.filter((one) => one.getBoundingClientRect().top < innerHeight);
  return seen.length > 11 && seen.every((one) => one.naturalWidth);
}"""
Row = tuple[str, float, float | None]


@dataclass
class Cluster:
    work: Path
    url: str
    token: str
    home: Path

    def dfs(self, *words: str, text: str = "") -> str:
        config = f"--config={self.work}/root/client.toml"
        command = [sys.executable, "-m", "dfs.cli.main", *words, config]
        return subprocess.run(
            command, input=text, text=True, capture_output=True, check=True
        ).stdout

    def pid(self, role: str) -> int:
        processes = json.loads(local(self.work / "root", "status", "--json"))["processes"]
        return int(next(one["pid"] for one in processes if one["role"] == role))

    def hits(self, words: str) -> int:
        gateway = WebDav(urlsplit(self.url).netloc, token=self.token)
        answer = gateway.whole("GET", f"/api/v1/search?limit=50&q={quote(words)}")
        return len(json.loads(answer)["files"])


@contextmanager
def cluster(within: Path | None, *options: str) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="dfs-office-", dir=within) as name:
        work = Path(name).resolve()
        try:
            printed = local(work / "root", "up", "--web", "--mount", str(work / "mnt"), *options)
            told = dict(re.findall(r"export (\w+)='?([^'\s]+)", printed))
            [home] = (work / "mnt/home").iterdir()
            yield Cluster(work, told["DFS_WEB_URL"], told["DFS_WEB_TOKEN"], home)
        finally:
            local(work / "root", "down", "--force", "--purge", "--yes")


def timed(work: Callable[..., object], *arguments: object) -> float:
    began = time.monotonic()
    work(*arguments)
    return time.monotonic() - began


def search(on: Cluster, chosen: argparse.Namespace) -> Iterator[Row]:
    chance, copy = Random(1), on.work / "copy"
    words = ["".join(chance.choices("etaoinshrdlucmfw", k=7)) for _ in range(VOCABULARY)]
    weights = list(itertools.accumulate(1 / (rank + 1) for rank in range(VOCABULARY)))
    for number in range(chosen.documents):
        (folder := copy / str(number // IN_A_FOLDER)).mkdir(parents=True, exist_ok=True)
        text = " ".join(chance.choices(words, cum_weights=weights, k=WORDS))
        (folder / f"report-{number}.txt").write_text(text)
    began, pid, most = time.monotonic(), on.pid("search"), 0.0
    with subprocess.Popen(["cp", "-r", copy, on.home]) as copying:
        for turn in itertools.count():
            most = max(most, resident_mib(pid))
            if turn % 20 == 0 and copying.poll() is not None:
                [report] = json.loads(on.dfs("search", "status", "--json"))
                if report["documents"] > chosen.documents and not report["waiting"]:
                    break
            time.sleep(0.25)
    yield f"copy and index {chosen.documents:,} documents, s", time.monotonic() - began, None
    for what, question in {
        "a rare word": words[-1],
        "the most common word": words[0],
        "two words": f"{words[30]} {words[300]}",
        "a phrase": f'"{words[0]} {words[1]}"',
        "a prefix": f"{words[100][:4]}*",
        "a part of a name": "rt-77",
    }.items():
        times = [timed(on.hits, question) * 1000 for _ in range(21)]
        grep = ["grep", "-rlF", question.strip('"*'), copy]
        beside = timed(lambda grep=grep: subprocess.run(grep, capture_output=True, check=False))
        yield f"{what} ({on.hits(question)} hits), ms", statistics.median(times), beside * 1000
        yield "… the first time, ms", times[0], None
    yield "the indexer's memory at most, MiB", max(most, resident_mib(pid)), None
    yield (
        "a new document is found after, s",
        max(found_after(on, f"news{n}x") for n in range(5)),
        None,
    )


def found_after(on: Cluster, word: str) -> float:
    (on.home / f"{os.urandom(4).hex()}.txt").write_text(word, "utf-16")
    began = time.monotonic()
    while not on.hits(word):
        time.sleep(0.05)
    return time.monotonic() - began


def change_names(folder: Path) -> None:
    (inner := folder / "a/b").mkdir(parents=True)
    for number in range(NAMES):
        os.mknod(inner / f"{number}")
    for number in range(NAMES):
        os.rename(inner / f"{number}", inner / f"{number}-renamed")
    shutil.rmtree(folder / "a")
    os.fsync(descriptor := os.open(folder, os.O_RDONLY))
    os.close(descriptor)


def audit(on: Cluster, _: argparse.Namespace) -> Iterator[Row]:
    """Turning it on includes moving the records into files."""
    os.kill(on.pid("search"), signal.SIGTERM)
    rates: dict[str, list[float]] = {"on": [], "off": []}
    for turn in range(TURNS):
        for state in sorted(rates, reverse=turn % 2 == 1):
            on.dfs("audit", state)
            rates[state].append(3 * NAMES / timed(change_names, on.home))
    medians = (statistics.median(rates[state]) for state in rates)
    yield "changes of names with the trail, /s", next(medians), next(medians)
    ratios = [one / other for one, other in zip(*rates.values(), strict=True)]
    yield "… on / off, the median of the turns", statistics.median(ratios), None


def photos(on: Cluster, chosen: argparse.Namespace) -> Iterator[Row]:
    picture = Image.effect_noise((500, 375), 40).convert("RGB").resize((4000, 3000))
    picture.save(data := io.BytesIO(), "JPEG", quality=40)
    on.dfs("user", "create", "pia", "--password-stdin", text=PASSWORD)
    (folder := on.home.with_name("pia") / "photos").mkdir()
    for number in range(chosen.photos):
        (folder / f"IMG_{number}.jpg").write_bytes(data.getvalue())

    def visit(context: BrowserContext) -> float:
        page = context.new_page()
        page.goto("/")
        page.get_by_title("photos", exact=True).click()
        took_s = timed(page.wait_for_function, SCREEN_IS_FULL)
        page.close()
        return took_s

    with sync_playwright() as playwright:
        program = shutil.which("chromium") or shutil.which("chromium-headless-shell")
        browser = playwright.chromium.launch(executable_path=program)
        first, second = (browser.new_context(base_url=on.url) for _ in range(2))
        for context in (first, second):
            form = {"name": "pia", "password": PASSWORD}
            context.request.post("/login", form=form, headers={"sec-fetch-site": "same-origin"})
        yield f"the first screen of {chosen.photos:,} photos, s", visit(first), None
        yield "… at the second visit, s", visit(first), visit(second)


def main() -> None:
    parts = {part.__name__: part for part in (search, audit, photos)}
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--parts", nargs="+", choices=parts, default=list(parts))
    parser.add_argument("--documents", type=int, default=100_000)
    parser.add_argument("--photos", type=int, default=5000)
    parser.add_argument("--work", type=Path, help="where the cluster keeps its data")
    chosen, rows = parser.parse_args(), [["", "dfs", "beside it"], ["---", "---:", "---:"]]
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # and take all down
    for name in chosen.parts:
        with cluster(chosen.work) as running:
            for line, ours, other in parts[name](running, chosen):
                rows.append([line, shown(ours), "–" if other is None else shown(other)])
                print(*rows[-1], file=sys.stderr)
    print(markdown(rows))


if __name__ == "__main__":
    main()
