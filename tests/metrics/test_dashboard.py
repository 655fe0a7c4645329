"""docs/dashboard.json is one that Grafana takes, made of metrics and labels that exist."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.house import ROOT
from tests.metrics.scraping import Scrape
from tests.support.monitoring_page import METRICS

DASHBOARD = json.loads((ROOT / "docs/dashboard.json").read_text())
PANELS: list[dict[str, Any]] = DASHBOARD["panels"]
SHOWN = [panel for panel in PANELS if panel["type"] != "row"]
PROMETHEUS_ADDS = {"instance", "job"}
SOURCE = {"type": "prometheus", "uid": "${datasource}"}
SELECTOR = re.compile(r"\b((?:dfs|process)_[a-z_]+)(?:\{([^}]*)\})?")


def targets() -> Iterator[tuple[str, str]]:
    """Each expression with its legend."""
    for panel in SHOWN:
        for target in panel["targets"]:
            yield target["expr"], target["legendFormat"]


def documented_labels(name: str) -> set[str]:
    (row,) = [line for line in METRICS.splitlines() if line.startswith("|") and f"`{name}`" in line]
    return set(re.findall(r"\w+", row.partition(f"`{name}` {{")[2].partition("}")[0]))


def labels(scrapes: list[Scrape], name: str) -> dict[str, set[str]]:
    """The labels of a metric and the values seen; only documented ones where it has no samples."""
    samples = [labels for scrape in scrapes for labels in scrape.labels(name)]
    if not samples:
        base = name.removesuffix("_bucket")
        return {
            label: set()
            for label in (documented_labels(base) | ({"le"} if base != name else set()))
        }
    return {label: {sample[label] for sample in samples} for label in samples[0]}


def test_grafana_finds_what_it_needs() -> None:
    assert DASHBOARD["schemaVersion"] >= 36
    assert DASHBOARD["title"]
    assert len({panel["id"] for panel in PANELS}) == len(PANELS)
    (variable,) = DASHBOARD["templating"]["list"]
    assert (variable["name"], variable["type"], variable["query"]) == (
        *("datasource", "datasource", "prometheus"),
    )
    for panel in SHOWN:
        assert panel["datasource"] == SOURCE
        assert [target["datasource"] for target in panel["targets"]] == [SOURCE] * len(
            panel["targets"]
        )
        assert panel["title"]
        assert panel["description"]


def test_panels_fill_a_grid_without_overlaps() -> None:
    cells = [
        (x, y)
        for panel in PANELS
        for at in [panel["gridPos"]]
        for x in range(at["x"], at["x"] + at["w"])
        for y in range(at["y"], at["y"] + at["h"])
    ]
    assert len(set(cells)) == len(cells)
    assert {x for x, _ in cells} == set(range(24))


def test_every_metric_and_label_exists(scrapes: list[Scrape]) -> None:
    exposed = {name for scrape in scrapes for name in scrape.names()}
    for expression, legend in targets():
        known = set(PROMETHEUS_ADDS)
        for name, selector in SELECTOR.findall(expression):
            assert name.removesuffix("_bucket") in exposed, name
            has = labels(scrapes, name)
            for label, value in re.findall(r'(\w+)=~?"([^"]*)"', selector):
                assert label in PROMETHEUS_ADDS or value in has[label], f"{name}{{{selector}}}"
            known |= set(has)
        for grouped in re.findall(r"\bby \(([^)]*)\)", expression):
            assert set(grouped.split(", ")) <= known, expression
            known = set(grouped.split(", "))
        assert set(re.findall(r"{{(\w+)}}", legend)) <= known, (expression, legend)


@pytest.mark.skipif(not shutil.which("promtool"), reason="promtool is not installed")
def test_prometheus_takes_all_rules_and_expressions(tmp_path: Path) -> None:
    rules = [
        {"record": f"panel:{i}", "expr": expression.replace("$__rate_interval", "5m")}
        for i, (expression, _) in enumerate(targets())
    ]
    file = tmp_path / "rules.yml"
    file.write_text(json.dumps({"groups": [{"name": "dashboard", "rules": rules}]}))
    command = ["promtool", "check", "rules", str(file), str(ROOT / "docs/alerts.yml")]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


@pytest.mark.skipif(not shutil.which("promtool"), reason="promtool is not installed")
@pytest.mark.parametrize("other", [{"dfs_raft_leased": 0, "up": 1}, {"up": 0}])
def test_one_shards_leader_does_not_hide_the_lack_of_another(other: dict, tmp_path: Path) -> None:
    series = [(name, "", 1) for name in ("dfs_raft_leased", "up")]
    series += [(name, ',shard="1"', value) for name, value in other.items()]
    inputs = [
        {"series": f'{name}{{job="dfs-masters"{label}}}', "values": f"{value}x5"}
        for name, label, value in series
    ]
    firing = 'count by (shard) (ALERTS{alertname="DfsNoLeader",alertstate="firing"})'
    samples = [{"labels": '{shard="1"}', "value": 1}]
    check = {"expr": firing, "eval_time": "3m", "exp_samples": samples}
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": [check]}
    file = tmp_path / "test.yml"
    file.write_text(json.dumps({"rule_files": [str(ROOT / "docs/alerts.yml")], "tests": [test]}))
    command = ["promtool", "test", "rules", str(file)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
