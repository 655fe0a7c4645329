"""Runs a server program for the length of a test."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.support.endpoints import listens
from tests.waiting import until


@contextmanager
def serving(command: list[Any], port: int, **how: Any) -> Iterator[subprocess.Popen[bytes]]:
    """Wait until it listens on that port of the loopback interface."""
    with subprocess.Popen(command, **how) as server:
        try:
            until(lambda: server.poll() is not None or listens(port))
            assert server.poll() is None, f"{command} has ended"
            yield server
        finally:
            server.terminate()
