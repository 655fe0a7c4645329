"""The mark `seeds`, for tests that must hold for any seed, and the time budget for fresh seeds.

    @pytest.mark.seeds(0, 93)
    def test_a_random_history(seed: int) -> None: ...

The mark lists the fixed seeds: one or a few, and those that once found a bug. `--seed` replaces
them. `--seed-minutes` runs only marked tests, each with fresh seeds for an equal share of the time;
`weight=N` in the mark gives a test N shares. Each test runs at least once, and no run is cut short.
With `--failed-seeds`, a seed that fails is kept in a file. Its test begins with it until it passes.
"""

import dataclasses
import itertools
import json
import random
import secrets
import shlex
import subprocess
import time
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

import pytest

FRESH = "fresh"  # stands for the seed until a case runs
FIRST_SEED_MAX = 1 << 30


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--seed", type=_range, metavar="S[-LAST]", help="use these seeds instead of the fixed ones"
    )
    parser.addoption(
        "--seed-minutes", type=float, help="run only seeded tests, with fresh seeds, for so long"
    )
    parser.addoption(
        "--failed-seeds",
        type=Path,
        metavar="FILE",
        help="keep fresh seeds that fail, and repeat them",
    )


def _range(text: str) -> list[int]:
    first, _, last = text.partition("-")
    return list(range(int(first), int(last or first) + 1))


def are_fixed(config: pytest.Config) -> bool:
    return config.option.seed is None and config.option.seed_minutes is None


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "seeds(*fixed, weight=1): see tests/seeds.py")
    if config.option.seed_minutes is None:
        config.pluginmanager.register(SeedParameter(config.option.seed))
    else:
        config.pluginmanager.register(SeedParameter([FRESH]))
        config.pluginmanager.register(SeedBudget(config))


class SeedParameter:
    """A plugin that gives marked tests their parameter `seed`."""

    def __init__(self, replacement: Sequence[int | str] | None) -> None:
        self._replacement = replacement

    @pytest.hookimpl(trylast=True)  # so that a case's id ends with its seed
    def pytest_generate_tests(self, metafunc: pytest.Metafunc) -> None:
        if mark := metafunc.definition.get_closest_marker("seeds"):
            metafunc.parametrize("seed", self._replacement or mark.args)


class FailedSeeds:
    """For each test, the case and seed that have failed. Only xdist's controller writes them."""

    def __init__(self, config: pytest.Config) -> None:
        path = config.option.failed_seeds
        self._kept = json.loads(path.read_text()) if path and path.exists() else {}
        self._path = None if hasattr(config, "workerinput") else path

    def of(self, test: str) -> tuple[str | None, int | None]:
        return tuple(self._kept.get(test, (None, None)))

    def keep(self, test: str, case: str, seed: int) -> None:
        self._kept[test] = case, seed
        self._write()

    def forget(self, test: str) -> None:
        if self._kept.pop(test, None):
            self._write()

    def _write(self) -> None:
        """At once, since an interrupted round may be killed."""
        if self._path:
            new = self._path.with_suffix(".new")
            new.write_text(json.dumps(self._kept, indent=2))
            new.replace(self._path)


class SeedBudget:
    """A plugin. One item stands for all cases of a test, so xdist deals out whole shares."""

    def __init__(self, config: pytest.Config) -> None:
        self._workers = getattr(config, "workerinput", {}).get("workercount", 1)
        self._budget_s = 60 * config.option.seed_minutes
        self._share_s = 0.0
        self._cases: dict[pytest.Item, list[pytest.Function]] = {}
        self._tried: dict[str, list[int]] = defaultdict(list)
        self._failed: dict[str, str] = {}  # for each test, the command that repeats its failure
        self._kept = FailedSeeds(config)
        self._commit = _commit(config)

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        """Importing all tests would take half a minute."""
        if collection_path.match("test_*.py") and "mark.seeds" not in collection_path.read_text():
            return True
        return None

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]):
        yield  # -k and -m choose first
        by_test = defaultdict(list)
        for item in items:
            if item.get_closest_marker("seeds"):
                by_test[item.parent, item.originalname].append(item)
        self._cases = {_with_seed(cases[0], FRESH): cases for cases in by_test.values()}
        items[:] = sorted(self._cases, key=_weight, reverse=True)
        self._share_s = self._workers * self._budget_s / max(1, sum(map(_weight, items)))
        for item in items:
            item.add_marker(pytest.mark.timeout(0), append=False)  # each run has its own limit

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None):
        if item not in self._cases:
            return None
        failed_case, first = self._kept.of(item.nodeid)
        if first is None:
            first = secrets.randbelow(FIRST_SEED_MAX)
        cases = self._cases[item]
        random.Random(first).shuffle(cases)  # the share may be too short for all of them
        cases.sort(key=lambda case: case.callspec.id != failed_case)
        deadline = time.monotonic() + min(self._share_s * _weight(item), self._budget_s)
        for seed, case in enumerate(itertools.cycle(cases), start=first):
            began = time.monotonic()
            item.ihook.pytest_runtest_protocol(item=_with_seed(case, seed), nextitem=nextitem)
            now = time.monotonic()
            is_skipped = seed not in self._tried[item.nodeid][-1:]
            # Another run begins if half of it would fit, so that the errors cancel out.
            if is_skipped or item.nodeid in self._failed or now + (now - began) / 2 >= deadline:
                break
        return True

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        properties = dict(report.user_properties)
        if "seed" not in properties:  # xdist reports a crashed worker
            return
        if report.when == "call" and not report.skipped:
            self._tried[report.nodeid].append(properties["seed"])
        if report.failed:
            self._failed[report.nodeid] = properties["repeat"]
            self._kept.keep(report.nodeid, properties["case"], properties["seed"])
        has_run = properties["seed"] in self._tried[report.nodeid][-1:]
        if report.when == "teardown" and has_run and report.nodeid not in self._failed:
            self._kept.forget(report.nodeid)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.section(f"fresh seeds at commit {self._commit}")
        for test, seeds in sorted(self._tried.items()):
            if seeds:
                terminalreporter.write_line(f"{len(seeds):6} from {seeds[0]:<10} {test}")
        for command in self._failed.values():
            terminalreporter.write_line(f"To repeat a failure: {command}", red=True)


def _with_seed(case: pytest.Function, seed: int | str) -> pytest.Function:
    """A copy of the case, named like its test: xdist accepts only reports under collected ids."""
    parameters = case.callspec.params | {"seed": seed}
    copy = pytest.Function.from_parent(
        case.parent,
        name=case.originalname,
        callspec=dataclasses.replace(case.callspec, params=parameters, _idlist=[]),
        fixtureinfo=case._fixtureinfo,
    )
    id = f"{copy.nodeid}[{case.callspec.id.removesuffix(FRESH)}{seed}]"
    repeat = shlex.join(["scripts/test", id, "--seed", str(seed)])
    copy.user_properties += [("case", case.callspec.id), ("seed", seed), ("repeat", repeat)]
    return copy


def _weight(item: pytest.Item) -> float:
    return item.get_closest_marker("seeds").kwargs.get("weight", 1)


def _commit(config: pytest.Config) -> str:
    command = ["git", "describe", "--always", "--dirty"]
    done = subprocess.run(command, cwd=config.rootpath, capture_output=True, text=True, check=False)
    return done.stdout.strip() or "unknown"
