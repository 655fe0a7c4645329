"""A client process that holds a file open on a real cluster."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def idle_client(cluster: Path, path: str) -> Iterator[tuple[str, subprocess.Popen[str]]]:
    """A client that has the file open: its session and its process."""
    command = [sys.executable, "-m", "tests.cli.idle_client", str(cluster / "client.toml"), path]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield process.stdout.readline().strip(), process
        finally:
            process.kill()
