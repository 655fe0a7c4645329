"""Makes `COMMIT-killed.tar.xz`: three masters and three chunkservers, killed under load.

    python -m tests.stored.killed COMMIT

Master 3 is killed first, so the masters have applied different parts of the log, and none has
applied all of it. `rounds.json` has the numbers of the rounds that were finished and synced.
"""

import json
import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from tests.stored.cluster import HERE, made_by, store

ROUNDS = "rounds.json"
MASTERS = (1, 2, 3)
WRITERS, ROUNDS_A_STAGE, ROUNDS_MAX = 3, 12, 300


def content(number: int) -> bytes:
    """Every third one is too large to stay on the masters."""
    return b"round %03d\n" % number * (10 if number % 3 else 8000)


def write_round(folder: Path, number: int) -> None:
    """Leaves a file with two names, after a truncation, a replacement and a removal."""
    (folder / "tree").mkdir(parents=True)
    for name in ("file", "tree/gone"):
        (folder / name).write_bytes(b"earlier")
    with (folder / "new").open("wb", buffering=0) as file:
        file.write(content(number) + b"cut off")
        file.truncate(len(content(number)))
        os.fsync(file.fileno())
    (folder / "new").rename(folder / "file")
    (folder / "file").chmod(0o640)
    os.link(folder / "file", folder / "second name")
    (folder / "tree/gone").unlink()
    (folder / "tree").rmdir()
    directory = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def make(commit: str) -> None:
    finished: list[int] = []

    def write(first: int) -> None:
        with suppress(OSError):  # the mount was killed
            for number in range(first, ROUNDS_MAX, WRITERS):
                write_round(cluster.mount / str(number), number)
                finished.append(number)

    def go_on() -> None:
        enough = len(finished) + ROUNDS_A_STAGE
        cluster.until(lambda: len(finished) >= enough)

    with made_by(commit) as cluster:
        cluster.ok("up", "--mount", cluster.mount)
        pids = cluster.pids()
        with ThreadPoolExecutor(WRITERS) as pool:
            try:
                for first in range(WRITERS):
                    pool.submit(write, first)
                go_on()
                os.kill(pids.pop(("master", 3)), signal.SIGKILL)
                go_on()
            finally:
                for pid in pids.values():  # the masters are first
                    os.kill(pid, signal.SIGKILL)
        (cluster.root / ROUNDS).write_text(json.dumps(sorted(finished)))
        cluster.ok("down", "--force")
        states = (one.relative_to(cluster.root) for one in cluster.root.glob("master-*/state.mdb*"))
        names = *sorted(map(str, states)), *(f"chunkserver-{id}" for id in (1, 2, 3)), ROUNDS
        store(cluster.root, HERE / f"{commit}-killed.tar.xz", names)


if __name__ == "__main__":
    make(sys.argv[1])
