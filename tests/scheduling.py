"""Divides the tests among xdist's workers, and among the machines of `--part K/N`.

A folder's tests that have real processes or share a fixture are one group, unless they name an
`xdist_group` themselves. One worker runs a group in the order of its files, so each fixture is
built once. Groups begin first, and then the tests with the longest timeouts. Real processes
often wait, so one worker begins with the other tests, and uses the processor meanwhile.
"""

import argparse
import math
import re
import zlib
from pathlib import Path

import pytest

ALONE = "mark.alone"


def part(text: str) -> tuple[int, int]:
    """Parse the value of `--part`."""
    found = re.fullmatch(r"(\d+)/(\d+)", text)
    if not found or not 1 <= int(found[1]) <= int(found[2]):
        raise argparse.ArgumentTypeError("it takes K/N with K from 1 to N, such as 2/4")
    return int(found[1]), int(found[2])


def group_of(item: pytest.Item) -> str | None:
    if mark := item.get_closest_marker("xdist_group"):
        return mark.args[0]
    if item.get_closest_marker("mount") or _shares_a_fixture(item):
        return str(Path(item.nodeid.partition("::")[0]).parent)
    return None


def _shares_a_fixture(item: pytest.Item) -> bool:
    """Those of plugins and of the top conftest.py do not count: every worker has them."""
    return any(
        fixture.scope != "function" and fixture.baseid not in ("", ".", "tests")
        for *_overridden, fixture in item._fixtureinfo.name2fixturedefs.values()
    )


def _urgency(item: pytest.Item) -> float:
    if item.get_closest_marker("xdist_group"):
        return math.inf
    timeout = item.get_closest_marker("timeout")
    return timeout.args[0] if timeout else 0


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log):
    from tests.xdist_scheduler import Scheduler  # the manual imports tests without xdist

    return Scheduler(config, log) if config.option.dist == "loadgroup" else None


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """The round of the tests that run alone imports only their few files."""
    wants_alone = config.option.markexpr in ("alone", "alone and not long")
    if wants_alone and collection_path.match("test_*.py"):
        return ALONE not in collection_path.read_text() or None
    return None


def pytest_itemcollected(item: pytest.Item) -> None:
    if item.get_closest_marker("alone") and ALONE not in item.path.read_text():
        raise pytest.UsageError(f"{item.nodeid} would never run: write `{ALONE}` in its own file")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if chosen := config.getoption("part"):
        config.hook.pytest_deselected(items=[item for item in items if not _is_in(item, *chosen)])
        items[:] = [item for item in items if _is_in(item, *chosen)]
    if hasattr(config, "workerinput"):
        for item in items:
            if group := group_of(item):
                item.add_marker(pytest.mark.xdist_group(group))
        items.sort(key=_urgency, reverse=True)


def _is_in(item: pytest.Item, number: int, parts: int) -> bool:
    """A test's part does not depend on which other tests were collected."""
    unit = item.nodeid.partition("::")[0] if group_of(item) else item.nodeid
    return zlib.crc32(unit.encode()) % parts == number - 1


def pytest_sessionfinish(session: pytest.Session) -> None:
    is_empty = session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED
    if is_empty and session.config.getoption("part"):
        session.exitstatus = pytest.ExitCode.OK
