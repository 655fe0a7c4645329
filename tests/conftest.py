"""What every test gets: hypothesis profiles, and failure on a log line that nobody expected.

A warning or error of our own loggers means that something went wrong that the test did not ask
for. A test that provokes one says so with the fixture `expected_logs`:

    def test_a_stranger_is_refused(expected_logs: ExpectedLogs) -> None:
        expected_logs("cannot prove the cluster key")     # a regular expression; may be repeated

With `required=True` the test also fails without such a line. The patterns "" and "." accept all
lines but those with a traceback, which show a bug. `EVEN_BUGS` accepts these, too.
"""

import gc
import logging
import os
import posixpath
import re
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import hypothesis
import pytest

from tests import master_count, scheduling, seeds, time_limits
from tests.marks import COLLECTED, mark_long_cases
from tests.progress import Progress
from tests.skips import ListedSkips

pytest.register_assert_rewrite("tests.support")

from tests.support import fork_server  # noqa: E402

ExpectedLogs = Callable[..., None]
EVEN_BUGS = "^(WARNING|ERROR|CRITICAL) "
OWN_LOGGERS = frozenset({"dfs", "master", "chunkserver", "fuse"})

# The clocks here are virtual or shared with other work: a deadline per example says nothing.
hypothesis.settings.register_profile(
    "default",
    deadline=None,
    max_examples=50,
    suppress_health_check=[
        hypothesis.HealthCheck.too_slow,
        hypothesis.HealthCheck.function_scoped_fixture,
    ],
)
hypothesis.settings.register_profile(
    "thorough", hypothesis.settings.get_profile("default"), max_examples=2000
)
hypothesis.settings.load_profile(os.environ.get("DFS_HYPOTHESIS_PROFILE", "default"))


def pytest_addoption(parser: pytest.Parser) -> None:
    seeds.pytest_addoption(parser)
    parser.addoption("--record-seeds", action="store_true", help="see tests/mutant_seeds.py")
    parser.addoption(
        "--listed-skips", choices=("usual", "all"), help="fail on skips that tests/skips.py lacks"
    )
    parser.addoption("--part", type=scheduling.part, help="K/N: only one of N parts of the tests")
    parser.addoption("--progress", help="a file of tests that have passed, and are not repeated")


def pytest_configure(config: pytest.Config) -> None:
    seeds.pytest_configure(config)
    # With one of these, pytest explains a failed `==` by a full diff, which takes minutes for the
    # contents of a file. Tests of mutants expect such failures.
    for name in ("CI", "BUILD_NUMBER"):
        os.environ.pop(name, None)
    config.pluginmanager.register(master_count)
    config.pluginmanager.register(time_limits)
    config.pluginmanager.register(scheduling)
    config.pluginmanager.register(GarbageCollection())
    if run := config.getoption("listed_skips"):
        config.pluginmanager.register(ListedSkips(run))
    if path := config.getoption("progress"):
        config.pluginmanager.register(Progress(config, Path(path)))
    # A shell has what it starts in the background ignore Ctrl-C, and so would all that we start.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)  # `nohup` does the same with this one
    # Simulated clusters make many objects, few of them cyclic, and each pass looks at all.
    gc.freeze()
    gc.set_threshold(50_000, 20, 50)


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem():
    made = yield
    if made and isinstance(made, list):
        mark_long_cases(made)
    return made


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector):
    report = yield
    cases = [node for node in report.result if isinstance(node, pytest.Function)]
    collector.config.stash.setdefault(COLLECTED, []).extend(cases)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    """trio wraps Ctrl-C in a group, which pytest would take for the failure of one test."""
    try:
        return (yield)
    except BaseExceptionGroup as group:
        if group.subgroup(KeyboardInterrupt):
            raise KeyboardInterrupt from group
        raise


def pytest_collection_finish() -> None:
    gc.freeze()  # the tests and all that they import stay to the end


class GarbageCollection:
    """A plugin that frees the clusters of finished tests. Python's own full pass is too rare."""

    INTERVAL_S = 10  # of processor time

    def __init__(self) -> None:
        self._collected_at = time.process_time()

    def pytest_runtest_logfinish(self) -> None:
        if time.process_time() - self._collected_at > self.INTERVAL_S:
            gc.collect()
            self._collected_at = time.process_time()


def pytest_terminal_summary(terminalreporter, config: pytest.Config) -> None:
    """With `--durations`, also each folder's total. Reports hold the times of all workers."""
    if config.option.durations is None:
        return
    terminalreporter.section("total duration by folder")
    reports = (report for group in terminalreporter.stats.values() for report in group)
    for folder, seconds in folder_totals(reports):
        terminalreporter.write_line(f"{seconds:8.1f}s {folder}")


def folder_totals(reports: Iterable[object]) -> list[tuple[str, float]]:
    """Seconds of setup, call and teardown by folder, without subfolders; the slowest first."""
    totals: Counter[str] = Counter()
    for report in reports:
        if isinstance(report, pytest.TestReport):
            totals[posixpath.dirname(report.nodeid.split("::")[0])] += report.duration
    return totals.most_common()


def unexpected(records: list[logging.LogRecord], patterns: list[str]) -> list[str]:
    """The lines of our own, of level WARNING and above, that no pattern matches."""
    specific = [pattern for pattern in patterns if pattern not in ("", ".", ".*")]
    return [
        _line(record)
        for record in records
        if record.levelno >= logging.WARNING and record.name.split(".")[0] in OWN_LOGGERS
        if not any(re.search(p, _line(record)) for p in (specific if record.exc_info else patterns))
    ]


def _line(record: logging.LogRecord) -> str:
    return f"{record.levelname} {record.name}: {record.getMessage()}"


class _Collector(logging.Handler):
    """Keeps the records of the whole test, whatever its phases and other handlers do."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.records: list[logging.LogRecord] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.records.append(record)


@pytest.fixture(autouse=True, scope="session")
def _apart_from_the_users_clusters(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Commands would otherwise find the cluster of the quick start, or one that a shell names."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_DATA_HOME", str(tmp_path_factory.mktemp("data-home")))
        for name in ("DFS_CONFIG", "DFS_WEB_URL", "DFS_WEB_TOKEN"):
            patch.delenv(name, raising=False)
        yield


@pytest.fixture(autouse=True)
def expected_logs() -> Iterator[ExpectedLogs]:
    """Call it with a regular expression of a log line that the test provokes."""
    patterns: list[str] = []
    wanted: list[str] = []

    def expect(pattern: str, *, required: bool = False) -> None:
        patterns.append(pattern)
        if required:
            wanted.append(pattern)

    collector = _Collector()
    logging.getLogger().addHandler(collector)
    try:
        yield expect
    finally:
        logging.getLogger().removeHandler(collector)
    surprising = unexpected(collector.records, patterns)
    if surprising:
        pytest.fail("unexpected log lines:\n  " + "\n  ".join(surprising), pytrace=False)
    for pattern in wanted:
        if not any(re.search(pattern, _line(record)) for record in collector.records):
            pytest.fail(f"no warning matches {pattern!r}", pytrace=False)


@pytest.fixture
def abrupt_end(expected_logs: ExpectedLogs) -> None:
    """For a `LoopbackCluster`, whose servers are cancelled at once, perhaps amid a heartbeat."""
    expected_logs("heartbeat to .* failed|ended the connection during the handshake")


@pytest.fixture(autouse=True, scope="session")
def _with_a_fork_server() -> None:
    fork_server.install()


@pytest.fixture(autouse=True)
def _without_leftover_variables() -> Iterator[None]:
    """Dask leaves PYTHONHASHSEED set, for example. No later command would use the fork server."""
    before = set(os.environ)
    yield
    for name in set(os.environ) - before:
        del os.environ[name]


@pytest.fixture
def new_interpreters(monkeypatch: pytest.MonkeyPatch) -> None:
    """Start commands without the fork server, for a test of their start or their memory."""
    monkeypatch.setenv(fork_server.OFF_VARIABLE, "1")


@pytest.fixture
def from_the_floor(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a simulated cluster begin at the level of the previous release.

    The level then rises as in an upgrade: after a second, and once all nodes know it.
    """
    monkeypatch.setattr("master.upgrade._is_empty", lambda tables: False)


@pytest.fixture
def even_links(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give all simulated links the mean latency, for a test that bounds a number of round trips.

    Otherwise each connection draws 0.1 to 2.1 ms, and any new connection changes the later draws.
    """
    monkeypatch.setattr("tests.simulation.world.network._LATENCY_MIN_S", 500e-6)
    monkeypatch.setattr("tests.simulation.world.network._LATENCY_TAIL_S", 0.0)
