"""Programs on several mounts change names of one directory at the same moment.

Each kernel believes names of it, and locks it for its own program. These names expire after two
seconds: nobody may have to wait for that.
"""

import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from threading import Barrier

import pytest

pytestmark = pytest.mark.mount

ROUNDS = 7
STALL_S = 1.0
Change = Callable[[Path, int], object]

# Changes, by how many of two succeed that do the same.
CHANGES: dict[str, tuple[Change, int]] = {
    "remove a file": (lambda d, _: (d / "0").unlink(), 1),
    "remove a file each": (lambda d, n: (d / f"{n}").unlink(), 2),
    "remove a directory": (lambda d, _: (d / "empty").rmdir(), 1),
    "take another file's place": (lambda d, n: (d / f"{n}").rename(d / "5"), 2),
    "take a file away": (lambda d, n: (d / "0").rename(d.parent / f"of {d.name} {n}"), 1),
    "give a file another name": (lambda d, n: os.link(d / "0", d / f"new {n}"), 2),
    "make a directory": (lambda d, _: (d / "new").mkdir(), 1),
}


@pytest.mark.long_except("take another file's place")
@pytest.mark.parametrize("change", CHANGES)
def test_two_that_change_a_directory_at_once_do_not_stall(
    sides: tuple[Path, Path], change: str
) -> None:
    do, winners = CHANGES[change]
    took: list[float] = []
    with ThreadPoolExecutor() as pool:
        for number in range(ROUNDS):
            here, there = (side / f"{number}" for side in sides)
            (here / "empty").mkdir(parents=True)
            for file in range(6):
                (here / f"{file}").touch()
            for side in (there, here):
                for name in os.listdir(side):
                    (side / name).stat()
            gate = Barrier(2)

            def run(side: Path, who: int, gate: Barrier = gate) -> bool:
                gate.wait()
                began = time.monotonic()
                try:
                    do(side, who)
                except FileNotFoundError, FileExistsError:
                    return False
                finally:
                    took.append(time.monotonic() - began)
                return True

            assert sum(pool.map(run, (here, there), (0, 1))) == winners
            assert sorted(os.listdir(here)) == sorted(os.listdir(there))
    assert median(took) < STALL_S, [round(each, 2) for each in took]
