"""The outcome of a command for several files.

Each failure is printed at once, and the command goes on.

A failure that would affect every other file, too (the cluster cannot be reached), ends the command.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager

from dfs.cli import output
from dfs.cli.exits import Exit, exit_for
from dfs.errors import Failure, quoted


class Outcome:
    """Counts successes and failures."""

    def __init__(self) -> None:
        self.done = 0
        self.failed = 0
        self._shown = "", ""

    @contextmanager
    def showing(self, temporary: bytes, name: bytes) -> Iterator[None]:
        """A context in which messages have the name that the user knows for a temporary one."""
        self._shown = quoted(temporary), quoted(name)
        try:
            yield
        finally:
            self._shown = "", ""

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """A context for the work on one file, which succeeds or fails."""
        try:
            yield
            self.succeed()
        except Failure as error:
            self.fail(error)

    def succeed(self) -> None:
        self.done += 1

    def fail(self, error: Failure | OSError, path: bytes = b"") -> None:
        """Print a failure. `path` is for an OSError that does not name its own."""
        if isinstance(error, Failure):
            if exit_for(error) is Exit.UNREACHABLE:
                raise error
            text = error.message
        else:
            named = os.fsencode(error.filename) if error.filename else path
            text = f"{quoted(named)}: {error.strerror or error}"
        output.complain(text.replace(*self._shown))
        self.failed += 1

    def exit_code(self) -> Exit:
        if not self.failed:
            return Exit.OK
        return Exit.PARTIAL if self.done else Exit.FAILURE
