"""What `scripts/bench/chart.py` draws of the figures of `peers.py`."""

import importlib
import sys
from xml.etree import ElementTree

import pytest

from tests.house import ROOT

sys.path.append(str(ROOT / "scripts/bench"))  # its modules find each other as those of a program do
chart = importlib.import_module("chart")
table = importlib.import_module("table")

RATE, TIME, ODD = "create small files, /s", "untar, s", "<new> & without a target, /s"
RUNS = {
    "dfs": [{RATE: 400.0, TIME: 4.0, ODD: 1.0}],
    "moosefs": [{RATE: 100.0, TIME: 1.0, ODD: 1.0}],
    "glusterfs": [{RATE: 25.0, TIME: 0.25}],
}


def drawn(what: str, runs: object = RUNS) -> dict[str, dict[str, str]]:
    """The attributes of the shapes in a workload's row, by their colour."""
    svg = ElementTree.fromstring(chart.chart(chart.lines_of(table.summary(runs))))
    (row,) = (group for group in svg.findall("{*}g") if group[0].text == what)
    return {shape.attrib["fill"]: shape.attrib for shape in row}


def ends(box: dict[str, str]) -> tuple[float, float]:
    return float(box["x"]), float(box["x"]) + float(box["width"])


def test_four_times_as_fast_and_as_slow_are_equal_bars_on_both_sides_of_one() -> None:
    middle = (chart.LEFT + chart.RIGHT) / 2
    assert ends(drawn(RATE)[chart.FASTER]) == (middle, chart.RIGHT)
    assert ends(drawn(TIME)[chart.SLOWER]) == (chart.LEFT, middle)


def test_glusterfs_is_compared_with_moosefs_in_rates_and_in_times() -> None:
    assert float(drawn(RATE)[chart.PEER]["cx"]) == chart.LEFT
    assert float(drawn(TIME)[chart.PEER]["cx"]) == chart.RIGHT


def test_a_line_without_glusterfs_has_no_mark() -> None:
    assert chart.PEER not in drawn(ODD)


def test_the_spread_reaches_from_the_least_to_the_greatest_run() -> None:
    runs = {"dfs": [{RATE: rate} for rate in (1.0, 8.0, 3.0)], "moosefs": [{RATE: 2.0}] * 3}
    path = drawn(RATE, runs)["none"]["d"]
    assert path.startswith(f"M{chart.LEFT} ")
    assert f"H{chart.RIGHT}M" in path


def test_figures_without_moosefs_are_refused() -> None:
    with pytest.raises(ValueError, match="--with dfs,moosefs"):
        chart.lines_of(table.summary({"dfs": RUNS["dfs"]}))
