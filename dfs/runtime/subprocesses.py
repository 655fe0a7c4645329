"""Runs a program that is not trusted. It inherits no environment and no open file."""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Sequence


def filtered(command: Sequence[str], data: bytes, timeout_s: float, most_bytes: int) -> bytes:
    """Return the program's output for that input; b"" if it fails, or takes or writes too much.

    This blocks: use `Env.run_blocking`. Raises OSError if the program cannot be started.
    """
    with tempfile.TemporaryFile() as output:
        try:
            subprocess.run(
                command,
                input=data,
                stdout=output,
                stderr=subprocess.DEVNULL,
                env={},
                cwd="/",
                timeout=timeout_s,
                check=True,
                start_new_session=True,
            )
        except subprocess.SubprocessError:
            return b""
        output.seek(0)
        found = output.read(most_bytes + 1)
    return found if len(found) <= most_bytes else b""
