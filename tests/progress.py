"""Lets a long run be stopped and continued. The file has a line for each test that has passed.

The file `failures` beside it gets each failure at once. pytest reports them only at the end of a
round, and an interrupted round may be killed before that.
"""

from pathlib import Path

import pytest


class Progress:
    """A plugin. Under xdist only the controller uses the file, so all workers collect the same."""

    def __init__(self, config: pytest.Config, path: Path) -> None:
        self._path = path
        self._is_worker = hasattr(config, "workerinput")
        self._called: set[str] = set()  # passed, but not torn down yet
        if self._is_worker:
            self._passed = config.workerinput["passed"]
        else:
            self._passed = set(path.read_text().splitlines()) if path.exists() else set()

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node) -> None:
        node.workerinput["passed"] = self._passed

    def pytest_collection_modifyitems(
        self, config: pytest.Config, items: list[pytest.Item]
    ) -> None:
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in self._passed])
        items[:] = [item for item in items if item.nodeid not in self._passed]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self._is_worker:
            return
        if report.failed:
            with self._path.with_name("failures").open("a") as file:
                print(f"FAILED {report.nodeid}\n{report.longreprtext}\n", file=file)
        if not report.passed:
            return
        if report.when == "call":
            self._called.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid in self._called:
            with self._path.open("a") as file:
                print(report.nodeid, file=file)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self._passed:
            session.exitstatus = pytest.ExitCode.OK
