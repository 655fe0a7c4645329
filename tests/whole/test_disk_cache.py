"""Two real mounts with disk caches work on one file, while it is frozen and packed again and again.

The test that follows the method of fsx reads far more than it writes, so that more reads are hits.
"""

import json
import os
import random
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

from dfs.runtime.real.private_files import open_private
from tests.local.driver import Local
from tests.waiting import pause
from tests.whole.exerciser import run_fsx_until, step

pytestmark = [pytest.mark.mount, pytest.mark.timeout(900)]

FILE_BYTES = 3 << 20
ROUNDS = 5  # of snapshots and packing
WORK_S = 2.0  # before each round


@dataclass
class Rig:
    paths: list[Path]  # of the file, on each mount
    done: threading.Event  # the last round is over


@pytest.fixture(params=["apart", "shared"])
def rig(local: Local, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Rig]:
    def ok(name: str, *words: object) -> str:
        done = local.dfs("--config", tmp_path / f"{name}.toml", *words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def archive() -> None:
        try:
            for number in range(ROUNDS):
                pause(WORK_S)
                ok("a", "snapshot", "create", f"round-{number}")
                ok("a", "class", "apply", "/")
                if number == 1:
                    ok("a", "cache", "clear")
        finally:
            made.done.set()

    local.ok("up", "--masters", 1)
    made = Rig([tmp_path / name / "file" for name in "ab"], threading.Event())
    with ExitStack() as stack:
        for name in "ab":
            directory = "cache" if request.param == "shared" else f"cache-{name}"
            lines = f'cache_dir = "{directory}"\nlimits = {{local_replicas = 0}}\n'
            (tmp_path / f"{name}.toml").write_text(lines + (local.root / "client.toml").read_text())
            (tmp_path / name).mkdir()
            ok(name, "mount", tmp_path / name)
            stack.callback(local.dfs, "umount", tmp_path / name)
        archiving = stack.enter_context(ThreadPoolExecutor(1)).submit(archive)
        yield made
        archiving.result()
    for name in "ab":
        status = json.loads(ok(name, "cache", "status", "--json"))
        print(status)
        assert status["hit_bytes"] > 0
    ok("a", "fsck")


@pytest.mark.long(covered_by="simulation/test_disk_cache.py")
def test_random_changes_are_seen_on_both_mounts(rig: Rig) -> None:
    chance = random.Random(1)
    model = bytearray(chance.randbytes(FILE_BYTES))
    rig.paths[0].write_bytes(model)
    while not rig.done.is_set():
        with rig.paths[0].open("r+b") as one, rig.paths[1].open("r+b") as other:
            for _ in range(chance.randint(1, 40)):
                step(chance.choice((one, other)).fileno(), model, chance, FILE_BYTES)
    assert all(path.read_bytes() == model for path in rig.paths)


@pytest.mark.long(needs="fsx")
@pytest.mark.skipif("DFS_FSX" not in os.environ, reason="needs fsx: its path in DFS_FSX")
def test_fsx_is_clean(rig: Rig, tmp_path: Path) -> None:
    run_fsx_until(rig.done, rig.paths, "-c", 10, "-l", FILE_BYTES, "-P", tmp_path)


def test_a_cache_on_a_mount_is_refused(local: Local) -> None:
    local.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", local.mount)
    with pytest.raises(PermissionError, match="on a dfs mount"):
        open_private(str(local.mount / "cache"), "file")
