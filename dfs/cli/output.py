"""Prints all output of the command line: lines, JSON, times and errors.

File names are bytes. They are written to a pipe unchanged. On a terminal, control characters and
bytes that are not UTF-8 are shown as \\xNN. Results go to standard output, everything else to
standard error.
"""

import datetime
import json
import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

import click

from dfs.admin.formatting import counted as counted
from dfs.admin.formatting import duration as duration
from dfs.admin.formatting import human_bytes as human_bytes
from dfs.admin.formatting import table as table
from dfs.errors import printable, text_of
from dfs.library.records import kind as kind

STANDARD = "standard output"  # its name in error messages
_REWORD = ContextVar[Callable[[str], str]]("reword", default=str)
_COLLECTED = ContextVar[list[Any] | None]("collected_json", default=None)
_SHORTFALLS = ContextVar["Shortfalls | None"]("shortfalls", default=None)


def open_missing() -> None:
    """Open standard streams that the caller has closed.

    Otherwise the next files and connections would get their numbers, and output would be written to
    them.
    """
    for number, mode in enumerate((os.O_WRONLY, os.O_RDONLY, os.O_WRONLY)):
        try:
            os.fstat(number)
        except OSError:
            # The wrong direction, so that reading and printing fail. Only error messages may be
            # lost.
            opened = os.open(os.devnull, mode)
            os.set_inheritable(opened, True)
    sys.stdin = sys.stdin or os.fdopen(0, closefd=False)
    sys.stdout = sys.stdout or os.fdopen(1, "w", closefd=False)
    sys.stderr = sys.stderr or os.fdopen(2, "w", closefd=False)


@contextmanager
def printing() -> Iterator[None]:
    """Name standard output in errors, since "No space left on device" could mean the cluster."""
    try:
        yield
    except OSError as error:
        raise OSError(error.errno, error.strerror, STANDARD) from None


def line(text: str = "") -> None:
    """Print one line. Surrogate escapes become the original bytes."""
    with printing():
        sys.stdout.flush()
        sys.stdout.buffer.write(os.fsencode(text) + b"\n")
        sys.stdout.buffer.flush()


def lines(texts: Sequence[str]) -> None:
    """Print many lines in one write."""
    if texts:
        line("\n".join(texts))


def emit_json(value: object) -> None:
    """Print a result for programs: one JSON document, with names as text with surrogate escapes.

    Messages become objects with the names of their fields, and bytes hexadecimal digits.
    """
    if (collected := _COLLECTED.get()) is not None:
        collected.append(value)
    else:
        line(json.dumps(value, indent=2, ensure_ascii=True, default=_fields))


@contextmanager
def collecting_json() -> Iterator[list[Any]]:
    """A context in which results for programs go into a list, so that they can be combined."""
    collected: list[Any] = []
    token = _COLLECTED.set(collected)
    try:
        yield collected
    finally:
        _COLLECTED.reset(token)


def result(value: object, texts: Sequence[str], as_json: bool) -> None:
    """Print a result: the value for programs, or the lines for people."""
    if as_json:
        emit_json(value)
    else:
        lines(texts)


def _fields(message: Any) -> object:
    import msgspec

    return message.hex() if isinstance(message, bytes) else msgspec.structs.asdict(message)


@contextmanager
def rewording(reword: Callable[[str], str]) -> Iterator[None]:
    """A context in which errors and remarks pass through a function, as to decrypt their paths."""
    token = _REWORD.set(reword)
    try:
        yield
    finally:
        _REWORD.reset(token)


def complain(text: str) -> None:
    """Print an error to standard error, as one line `dfs: ...`."""
    one_line = " ".join(_REWORD.get()(text).split("\n"))
    sys.stderr.write(f"dfs: {printable(one_line)}\n")
    sys.stderr.flush()


@dataclass
class Shortfalls:
    count: int = 0


@contextmanager
def noting_shortfalls() -> Iterator[Shortfalls]:
    """A context that counts the calls of `fall_short`. Outer ones do not learn of them."""
    token = _SHORTFALLS.set(shortfalls := Shortfalls())
    try:
        yield shortfalls
    finally:
        _SHORTFALLS.reset(token)


def fall_short(text: str) -> None:
    """Say what the command loses or leaves out. It goes on, but will not exit with 0."""
    complain(text)
    if (shortfalls := _SHORTFALLS.get()) is not None:
        shortfalls.count += 1


def remark(text: str) -> None:
    """Print progress or advice to standard error. What is lost or left out needs `fall_short`."""
    sys.stderr.write(f"{printable(_REWORD.get()(text))}\n")
    sys.stderr.flush()


def confirm(question: str, without_terminal: str) -> None:
    """Ask the user, and abort after a no. Without a terminal, the other text is a usage error."""
    if not sys.stdin.isatty():
        raise click.UsageError(without_terminal)
    click.confirm(question, abort=True, err=True)


def shown(name: bytes) -> str:
    """Return a file name for people: escaped on a terminal, unchanged elsewhere."""
    text = text_of(name)
    return printable(text) if sys.stdout.isatty() else text


def timestamp(time_ns: int) -> str:
    """Format a time as local time with seconds."""
    try:
        return datetime.datetime.fromtimestamp(time_ns / 1e9).strftime("%Y-%m-%d %H:%M:%S")
    except OverflowError, ValueError, OSError:
        return str(time_ns // 1_000_000_000)
