"""Three real mounts: what one does the two others see at once."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.crash.cluster import until
from tests.leases.mounts.locked_work import all_do, count_synced
from tests.leases.mounts.locking import KINDS
from tests.leases.mounts.pace import Pace
from tests.local.driver import Local

pytestmark = pytest.mark.mount

RECORDS = 200  # of each mount
COUNTS = 360
COUNTING_S = 900.0


@pytest.fixture
def three(cluster: Local, sides: tuple[Path, Path]) -> tuple[Path, ...]:
    """One new directory seen through three mounts."""
    mountpoint = cluster.root.parent / "c"
    cluster.ok("up", "--mount", mountpoint)
    return (*sides, mountpoint / sides[0].name)


def test_what_one_does_the_others_see(three: tuple[Path, ...]) -> None:
    files = [os.open(side / "file", os.O_CREAT | os.O_RDWR) for side in three]
    try:
        for number in Pace(18):
            here, *others = (*three[number % 3 :], *three[: number % 3])
            data = b"%06d" % number
            assert os.pwrite(files[number % 3], data, 0) == len(data)
            assert [os.pread(file, 100, 0) for file in files] == [data] * 3, number
            assert not any((side / f"n{number}").exists() for side in three), number
            (here / f"n{number}").mkdir()
            assert all((side / f"n{number}").is_dir() for side in others), number
            (others[number % 2] / f"n{number}").rmdir()
            assert not any((side / f"n{number}").exists() for side in three), number
    finally:
        for file in files:
            os.close(file)


def test_appends_of_three_lose_nothing(three: tuple[Path, ...]) -> None:
    def append(mark: int) -> None:
        file = os.open(three[mark] / "log", os.O_CREAT | os.O_WRONLY | os.O_APPEND)
        for number in Pace(RECORDS):
            os.write(file, b"%d %06d\n" % (mark, number))
        os.close(file)

    with ThreadPoolExecutor() as pool:
        list(pool.map(append, range(3)))
    expected = [b"%d %06d" % (mark, number) for mark in range(3) for number in range(RECORDS)]
    for side in three:
        assert sorted((side / "log").read_bytes().splitlines()) == expected, side


@pytest.mark.long(
    covered_by=(
        "leases/mounts/test_locks.py::test_a_counter_misses_nobody",
        "leases/test_many_locks.py",
        "leases/test_new_leader.py",
    )
)
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("kind", KINDS)
def test_a_counter_survives_a_leader_and_a_mount(
    cluster: Local, three: tuple[Path, ...], tmp_path: Path, kind: str
) -> None:
    """Who was killed had written its last number, or had not: so many may be off."""
    (three[0] / "counter").write_bytes(b"%020d" % 0)
    logs = [tmp_path / f"done{number}" for number in range(4)]

    def kill() -> None:
        for killed, is_chosen in enumerate((_is_leader, _is_third_mount)):
            least = COUNTS * (killed + 1) // 4
            until(lambda least=least: _done(logs) > least, "enough is counted", COUNTING_S)  # type: ignore[misc]
            for process in filter(is_chosen, cluster.status()["processes"]):
                os.kill(process["pid"], signal.SIGKILL)
            cluster.ok("up")
        count_synced(three[2] / "counter", kind, COUNTS // 3, logs[3])

    work = [
        partial(count_synced, s / "counter", kind, COUNTS // 3, log)
        for s, log in zip(three, logs, strict=False)
    ]
    all_do([*work, kill])
    counted = int((three[0] / "counter").read_bytes())
    assert _done(logs) <= counted <= _done(logs) + 1
    assert _done(logs[:2]) == 2 * (COUNTS // 3)


def _done(logs: list[Path]) -> int:
    return sum(log.stat().st_size for log in logs if log.exists())


def _is_leader(process: dict[str, Any]) -> bool:
    return bool(process.get("leader"))


def _is_third_mount(process: dict[str, Any]) -> bool:
    return bool(process["role"] == "mount" and process["address"].endswith("/c"))
