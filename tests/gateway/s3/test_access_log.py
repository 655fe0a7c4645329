"""Lines that are written together look as if each had been written by itself."""

import io
import json
import logging

import pytest

from dfs.config import Log
from dfs.daemon.logs import LogHandler, formatter
from dfs.net.http.access_log import LINES_MAX, AccessLog
from dfs.runtime.real import RealEnv


@pytest.fixture
def logger() -> logging.Logger:
    found = logging.Logger("dfs.s3.server", logging.INFO)
    found.propagate = False
    return found


def attach(logger: logging.Logger, log_format: str) -> io.StringIO:
    stream = io.StringIO()
    handler = LogHandler(stream, Log())
    handler.setFormatter(formatter(log_format, "s3"))
    logger.addHandler(handler)
    return stream


def test_lines_of_text(logger: logging.Logger) -> None:
    stream = attach(logger, "text")
    access_log = AccessLog(RealEnv("s3"), logger)
    for number in range(3):
        access_log.add(f"100 %s {number}")
    assert not stream.getvalue()
    access_log.write()
    access_log.write()
    lines = stream.getvalue().splitlines()
    logger.info("100 %%s %d", 3)
    usual = stream.getvalue().splitlines()[-1]
    shape = len("2026-12-21 22:46:16.204")
    assert [line[shape:] for line in [*lines, usual]] == [
        f" INFO    s3 dfs.s3.server: 100 %s {number}" for number in range(4)
    ]
    assert sorted([*lines, usual]) == [*lines, usual]


def test_lines_of_json(logger: logging.Logger) -> None:
    stream = attach(logger, "json")
    access_log = AccessLog(RealEnv("s3"), logger)
    for _ in range(LINES_MAX):
        access_log.add("it")  # the last one is too much to wait
    logger.info("it")
    told = [json.loads(line) for line in stream.getvalue().splitlines()]
    assert len(told) == LINES_MAX + 1
    assert all(one.pop("ts") for one in told)
    assert all(one == told[-1] for one in told)


def test_other_handlers_get_each_line(logger: logging.Logger) -> None:
    seen = list[str]()

    class Other(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            seen.append(record.getMessage())

    logger.addHandler(Other())
    access_log = AccessLog(RealEnv("s3"), logger)
    access_log.add("one")
    access_log.add("two")
    access_log.write()
    assert seen == ["one", "two"]
