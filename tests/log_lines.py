"""Following the log file of a real process, through rotations."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO


@contextmanager
def following(log: Path) -> Iterator[IO[str]]:
    """All lines of the file, and of the ones that take its place; reading waits for more."""
    command = ["tail", "-n", "+1", "-F", str(log)]
    tail = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
    assert tail.stdout is not None
    try:
        yield tail.stdout
    finally:
        tail.kill()
        tail.communicate()


def line_with(text: str, lines: IO[str]) -> str:
    """The next line that has this text."""
    return next(line for line in lines if text in line)
