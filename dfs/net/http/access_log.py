"""Writes the lines of the access log in batches. One by one they would cost more than small
answers.

Each line has the time at which its request ended. A gateway that is killed may lose the lines of
its last moments.
"""

import logging
from typing import NoReturn

import trio

from dfs.daemon.logs import LogHandler
from dfs.runtime import Env

DELAY_S = 0.1
LINES_MAX = 1000  # lines that may wait


class AccessLog:
    """Lines for one logger, at level INFO."""

    def __init__(self, env: Env, logger: logging.Logger) -> None:
        self._env, self._logger = env, logger
        self._lines: list[tuple[float, str]] = []
        self._some = trio.Event()

    def add(self, line: str) -> None:
        """Add a line. Its time is now."""
        self._lines.append((self._env.clock.wall_ns() / 1e9, line))
        if len(self._lines) == 1:
            self._some.set()
        elif len(self._lines) >= LINES_MAX:
            self.write()

    async def run(self) -> NoReturn:
        """Write lines regularly, until cancelled. The caller writes the last ones."""
        while True:
            await self._some.wait()
            await self._env.clock.sleep(DELAY_S)
            self.write()

    def write(self) -> None:
        """Write all lines that wait."""
        lines, self._lines, self._some = self._lines, [], trio.Event()
        if not lines or not self._logger.isEnabledFor(logging.INFO):
            return
        logger: logging.Logger | None = self._logger
        while logger is not None:
            for handler in logger.handlers:
                self._write(handler, lines)
            logger = logger.parent if logger.propagate else None

    def _write(self, handler: logging.Handler, lines: list[tuple[float, str]]) -> None:
        """Give the lines to a handler.

        Our own handler gets the first one alone, and the others at once.
        """
        for line in lines[:1] if isinstance(handler, LogHandler) else lines:
            handler.handle(self._record(line))
        if isinstance(handler, LogHandler) and len(lines) > 1:
            _write_at_once(handler, self._record(lines[1]), lines[1:])

    def _record(self, line: tuple[float, str]) -> logging.LogRecord:
        record = logging.LogRecord(self._logger.name, logging.INFO, "", 0, line[1], (), None)
        _date(record, line[0])
        return record


def _date(record: logging.LogRecord, created_s: float) -> None:
    record.created, record.msecs = created_s, int(created_s % 1 * 1000) + 0.0


def _write_at_once(
    handler: LogHandler, record: logging.LogRecord, lines: list[tuple[float, str]]
) -> None:
    """Write lines that differ from the record only in time and text."""
    texts = []
    for created_s, record.msg in lines:
        _date(record, created_s)
        texts.append(handler.format(record) + handler.terminator)
    handler.acquire()
    try:
        handler.stream.write("".join(texts))
        handler.flush()
    except OSError, ValueError:  # like with any line: no answer fails because of the log
        handler.handleError(record)
    finally:
        handler.release()
