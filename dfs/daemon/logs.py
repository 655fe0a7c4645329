"""Formats the lines of a process's log as text or JSON, and limits repeated lines.

JSON, one object per line: `ts` (RFC 3339, UTC, milliseconds), `level`, `node`, `logger`, `message`,
`exception` where there is one, and the fields that the call passed as `extra` (chunk, inode,
session, server, term and the like). In text lines the message contains all of that.

Only warnings and errors are limited. Warnings are of the same kind if they have the same logger and
template. Errors are of the same kind only if the whole line is equal, since each error may need
another action. At most `similar_lines` lines of a kind are written in `similar_interval_s`. The
next line says that further ones are only counted. Their number is written before the first line of
any kind after the interval, or at the end of the process.
"""

import json
import logging
from collections import OrderedDict
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import IO

from dfs.config import Log
from dfs.runtime.real.log_file import LogFile

log = logging.getLogger(__name__)

LOOK_S = 1.0  # interval of the checks whether the log's file still has its name
TEXT_LAYOUT = "%(asctime)s.%(msecs)03d %(levelname)-7s {node} %(name)s: %(message)s"

# The standard fields of a record. All others were passed as `extra`.
_STANDARD = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}


def formatter(log_format: str, node: str) -> logging.Formatter:
    """Return the formatter for `text` or `json`. Every line names the node."""
    if log_format == "json":
        return JsonFormatter(node)
    return TextFormatter(node)


class TextFormatter(logging.Formatter):
    """Formats lines as text. The text of each second is computed only once."""

    def __init__(self, node: str) -> None:
        layout = TEXT_LAYOUT.replace("{node}", node.replace("%", "%%"))
        super().__init__(layout, datefmt="%Y-%m-%d %H:%M:%S")
        self._second, self._text = -1, ""

    def formatTime(self, record: logging.LogRecord, datefmt: str | None = None) -> str:
        """Return the time without milliseconds, which the layout adds."""
        if int(record.created) != self._second:
            self._second, self._text = int(record.created), super().formatTime(record, datefmt)
        return self._text


class JsonFormatter(logging.Formatter):
    """One JSON object per line."""

    def __init__(self, node: str) -> None:
        super().__init__()
        self._node = node

    def format(self, record: logging.LogRecord) -> str:
        """Values that JSON cannot represent are written as text."""
        fields: dict[str, object] = {
            "ts": _rfc3339(record.created),
            "level": record.levelname,
            "node": self._node,
            "logger": record.name,
            "message": record.getMessage(),
        }
        extra = {k: v for k, v in vars(record).items() if k not in _STANDARD and k not in fields}
        if record.exc_info:
            extra["exception"] = self.formatException(record.exc_info)
        return json.dumps(fields | extra, ensure_ascii=True, default=str)


def _rfc3339(seconds: float) -> str:
    moment = datetime.fromtimestamp(seconds, UTC)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


Kind = tuple[str, str]


@dataclass(slots=True)
class _Seen:
    """The lines of one kind in the present interval."""

    since: float
    example: logging.LogRecord
    count: int = 0


class Repeats:
    """Decides which lines are written. It takes the time from the records."""

    def __init__(self, limits: Log) -> None:
        self._limits = limits
        # Ordered by the start of their intervals.
        self._seen: OrderedDict[Kind, _Seen] = OrderedDict()

    def admit(self, record: logging.LogRecord) -> list[logging.LogRecord]:
        """Return the lines to write now: due counts, and the record unless there were too many."""
        due = self._ended(record.created)
        kind = _kind(record)
        if kind is None:
            return [*due, record]
        seen = self._seen.get(kind)
        if seen is None:
            seen = self._seen[kind] = _Seen(record.created, record)
        seen.count += 1
        if len(self._seen) > self._limits.max_kinds:
            due += _summary(self._seen.popitem(last=False)[1], self._limits)
        if seen.count <= self._limits.similar_lines:
            return [*due, record]
        if seen.count == self._limits.similar_lines + 1:
            return [*due, self._announcement(record)]
        return due

    def rest(self) -> list[logging.LogRecord]:
        """Return the counts that were not written yet. Called at the end of the process."""
        seen, self._seen = self._seen, OrderedDict()
        return [line for each in seen.values() for line in _summary(each, self._limits)]

    def _ended(self, now: float) -> list[logging.LogRecord]:
        """End the intervals that are over.

        Those in the future end, too, after the clock was set back.
        """
        due: list[logging.LogRecord] = []
        while self._seen:
            kind, seen = next(iter(self._seen.items()))
            if 0 <= now - seen.since < self._limits.similar_interval_s:
                break
            del self._seen[kind]
            due += _summary(seen, self._limits)
        return due

    def _announcement(self, record: logging.LogRecord) -> logging.LogRecord:
        seconds = self._limits.similar_interval_s
        text = "more such lines are only counted for up to %g s: %s"
        return _line(record, text, (seconds, record.getMessage()))


def _kind(record: logging.LogRecord) -> Kind | None:
    """Return the kind of a line. None: the line is always written."""
    if record.levelno == logging.WARNING:
        return record.name, str(record.msg)
    if record.levelno == logging.ERROR:
        return record.name, record.getMessage()
    return None


def _summary(seen: _Seen, limits: Log) -> list[logging.LogRecord]:
    suppressed = seen.count - limits.similar_lines
    if suppressed <= 0:
        return []
    text = "suppressed %d similar lines in %g s, the first was: %s"
    arguments = (suppressed, limits.similar_interval_s, seen.example.getMessage())
    return [_line(seen.example, text, arguments)]


def _line(like: logging.LogRecord, text: str, arguments: tuple[object, ...]) -> logging.LogRecord:
    return logging.LogRecord(
        like.name, like.levelno, like.pathname, like.lineno, text, arguments, None
    )


class LogHandler(logging.StreamHandler[IO[str]]):
    """Writes the lines that `Repeats` admits. Every line names the `node`.

    When a log rotation has renamed the file, the next line after a second begins a new one.
    """

    def __init__(self, stream: IO[str], limits: Log, node: str = "") -> None:
        super().__init__(stream)
        self._repeats = Repeats(limits)
        self._node = node
        self._file = _file_of(stream)
        self._is_stuck = False  # no new file could be opened, and this was said
        self._looked_at = 0.0  # time of the record at which the file was last checked

    def change(self, log_format: str, level: str) -> None:
        """Write as `text` or `json`, and only lines of at least that level."""
        self.setFormatter(formatter(log_format, self._node))
        self.setLevel(level.upper())

    def reopen(self) -> None:
        """Continue in a new file if the old one was renamed or removed."""
        try:
            if self._file is not None:
                self._file.reopen()
            self._is_stuck = False
        except OSError as error:
            if not self._is_stuck:
                self._is_stuck = True
                log.error("the log goes on in the old file, a new one cannot be opened: %s", error)

    def emit(self, record: logging.LogRecord) -> None:
        if abs(record.created - self._looked_at) > LOOK_S:
            self._looked_at = record.created
            self.reopen()
        for line in self._repeats.admit(record):
            super().emit(line)

    def close(self) -> None:
        """Write the remaining counts. Called at the end of the process."""
        for line in self._repeats.rest():
            super().emit(line)
        super().close()


def _file_of(stream: IO[str]) -> LogFile | None:
    try:
        return LogFile(stream.fileno())
    except OSError:  # it is not a file of the operating system
        return None


def change(log_format: str, level: str) -> None:
    """Change the format and the level of this process's log."""
    root = logging.getLogger()
    root.setLevel(level.upper())
    for handler in _handlers():
        handler.change(log_format, level)


def reopen() -> None:
    """Have this process log to a new file if the old one was renamed or removed."""
    for handler in _handlers():
        handler.reopen()


def _handlers() -> list[LogHandler]:
    return [one for one in logging.getLogger().handlers if isinstance(one, LogHandler)]
