"""How `scripts/bench/ageing.py` judges and draws a series, and a short run of it."""

import importlib
import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.house import ROOT
from tests.local.ports import base_port

PROGRAM = ROOT / "scripts/bench/ageing.py"
sys.path.append(str(PROGRAM.parent))  # its modules find each other as those of a program do
quantities = importlib.import_module("ageing_quantities")
ageing_chart = importlib.import_module("ageing_chart")

HEAP, DISK, SAMPLES = "heaps, MiB: master", "disks, MiB: chunkservers", "rows: space sample"


def series_of(name: str, by_day: Callable[[int], float], *, end: float = 0) -> list[dict]:
    working = [{"day": day, "is_working": True, name: by_day(day)} for day in range(181)]
    return [*working, {"day": 233, "is_working": False, name: end}]


def problems_of(series: list[dict]) -> list[str]:
    return [problem for one in quantities.verdicts(series) for problem in one.problems()]


@pytest.mark.parametrize(
    ("name", "by_day", "grows"),
    [
        (HEAP, lambda day: 50 + min(day, 60), False),
        (HEAP, lambda day: 100 + 30 * (day % 7), False),
        (HEAP, lambda day: 100 + day / 8, True),
        (HEAP, lambda day: 150 if 110 < day < 140 else 100, True),
        ("rows: snap k", lambda day: day // 10, True),
        ("rows: new kind", lambda day: max(0, day - 150), True),
        (SAMPLES, lambda day: day, False),
        (SAMPLES, lambda day: 24 * day, True),
    ],
)
def test_growth_in_the_second_half_is_a_problem(
    name: str, by_day: Callable[[int], float], grows: bool
) -> None:
    problems = problems_of(series_of(name, by_day))
    assert [problem.startswith(f"{name} grows") for problem in problems] == [True] * grows


def test_disks_that_do_not_return_to_their_start_fail_the_run(tmp_path: Path) -> None:
    assert problems_of(series_of(DISK, lambda day: min(day, 40), end=0.1)) == []
    series = series_of(DISK, lambda day: min(day, 40), end=4)
    (tmp_path / "series").write_text("\n".join(map(json.dumps, series)))
    command = [sys.executable, PROGRAM, "judge", tmp_path / "series"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (1, f"{DISK} began at 0.0, and ends at 4.0\n")
    assert f"| {DISK} | 0.0 | 40.0 | 40.0 | 4.0 |" in done.stdout


def test_the_chart_has_a_line_that_rises_and_levels_off() -> None:
    svg = ElementTree.fromstring(ageing_chart.chart(series_of(HEAP, lambda day: min(day, 60))))
    (line,) = svg.findall(".//{*}polyline")
    depths = [float(point.split(",")[1]) for point in line.attrib["points"].split()]
    assert depths[0] - depths[60] == ageing_chart.PLOT_HEIGHT
    assert set(depths[60:181]) == {depths[60]}


@pytest.mark.mount
@pytest.mark.long(covered_by="test_disks_that_do_not_return_to_their_start_fail_the_run")
@pytest.mark.timeout(1200)
def test_six_weeks_of_work_leave_right_files_and_expire(tmp_path: Path) -> None:
    """Too short to level off. But what leaks with each shift would be left at the end."""
    path, options = tmp_path / "series", ["--days=42", "--stride=3", f"--base-port={base_port()}"]
    command = [sys.executable, PROGRAM, "run", path, "--work", tmp_path, *options]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    series = [json.loads(line) for line in path.read_text().splitlines()]
    kinds = "shares", "anchors", "anchor-lists", "comments", "sessions", "web-uploads", "buckets"
    for name in (*(f"gateways' records: {kind}" for kind in kinds), "rows: chunks", "rows: lost n"):
        assert max(one.get(name, 0) for one in series) > 0, name
        assert series[-1].get(name, 0) == 0, name
