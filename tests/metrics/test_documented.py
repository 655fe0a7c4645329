"""The manual lists exactly the metrics that exist, and the alerts use no others."""

import re

from tests.house import ROOT
from tests.support.monitoring_page import METRICS, MONITORING

ALERTS = (ROOT / "docs/alerts.yml").read_text()
NAME = re.compile(r"\b(?:dfs|process)_[a-z_]+\b")
SUFFIXES = ("_bucket", "_count", "_sum")  # of a histogram's samples


def documented() -> list[str]:
    """The names in the first cells of the tables of metrics."""
    cells = [line.split("|")[1] for line in METRICS.splitlines() if line.startswith("| `")]
    return [name for cell in cells for name in re.findall(r"`([^`]+)`", cell)]


def test_every_metric_is_documented_once(exposed: list[str]) -> None:
    assert sorted(documented()) == exposed


def test_alerts_look_at_metrics_that_exist(exposed: list[str]) -> None:
    expressions = re.sub(r"(?m)^ *(summary|- alert):.*$", "", ALERTS.partition("groups:")[2])
    asked = [name for name in NAME.findall(expressions) if name.count("_") > 1]
    assert len(asked) > 20
    for name in asked:
        base = next((name.removesuffix(s) for s in SUFFIXES if name.endswith(s)), name)
        assert base in exposed, f"an alert asks for {name}"


def test_every_alert_has_a_row_that_says_what_to_do() -> None:
    alerts = re.findall(r"- alert: (\w+)", ALERTS)
    cells = re.findall(r"(?m)^\|[^|]*\| (Dfs[^|]+) \| \S", MONITORING)
    assert alerts
    assert sorted(", ".join(cells).split(", ")) == sorted(alerts)


def test_names_keep_to_prometheus_conventions(exposed: list[str]) -> None:
    for name in exposed:
        assert re.fullmatch(
            r"(dfs_(raft|master|chunkserver|client|fuse|rpc|process|s3|web|mirror|audit|search|kms)|process)_\w+",
            name,
        )
        assert not re.search(r"_(ms|us|kb|mb|percent|count)(_|$)", name), "base units, please"
