"""Shows the progress of long copies: a bar on a terminal, nothing elsewhere.

The bar shows the number of bytes, the rate, the remaining time and the last file begun. Files are
not counted before, since that could take long. So the total grows as files are found.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Protocol

from dfs.errors import quoted


class Progress(Protocol):
    def begin(self, path: bytes, size_bytes: int) -> None:
        """Begin the next file. Its size is estimated (0: unknown)."""
        ...

    def advance(self, length_bytes: int) -> None: ...


class Silent:
    """Shows nothing."""

    def begin(self, path: bytes, size_bytes: int) -> None:
        pass

    def advance(self, length_bytes: int) -> None:
        pass


@contextmanager
def shown_progress(*, quiet: bool = False) -> Iterator[Progress]:
    """Yield a bar if standard error is a terminal."""
    if quiet or not sys.stderr.isatty():
        yield Silent()
        return
    with _bar() as bar:
        yield bar


@contextmanager
def _bar() -> Iterator[Progress]:
    from rich.console import Console
    from rich.progress import (
        BarColumn,
        DownloadColumn,
        TextColumn,
        TimeRemainingColumn,
        TransferSpeedColumn,
    )
    from rich.progress import Progress as RichProgress

    columns = (
        TextColumn("{task.description}", markup=False),
        BarColumn(),
        DownloadColumn(binary_units=True),
        TransferSpeedColumn(),
        TimeRemainingColumn(),
    )
    with RichProgress(*columns, console=Console(stderr=True), transient=True) as rich:
        task = rich.add_task("", total=0)
        total = 0

        class Bar:
            def begin(self, path: bytes, size_bytes: int) -> None:
                nonlocal total
                total += size_bytes
                name = quoted(path.rpartition(b"/")[2])
                rich.update(task, total=total or None, description=name[:40])

            def advance(self, length_bytes: int) -> None:
                rich.advance(task, length_bytes)

        yield Bar()
