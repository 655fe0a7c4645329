"""A write that the cluster has refused is reported, also by the process that takes over."""

from __future__ import annotations

import os
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.csi.driver import NEEDS, Driver
from tests.local.driver import Local

pytestmark = NEEDS


def test_a_write_error_outlasts_the_process_that_has_seen_it(tmp_path: Path) -> None:
    local = Local(tmp_path)
    (disk := local.root / "chunkserver-1").mkdir(parents=True)
    with ExitStack() as stack:
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=100m,mode=700", "x", disk], check=True)
        stack.callback(subprocess.run, ["umount", disk], check=True)
        stack.callback(local, "down", "--force")
        local.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", local.mount)
        stack.callback((driver := Driver(local, tmp_path / "node")).end)
        volume = driver.publish(driver.create("full"))
        subprocess.run(["dd", "if=/dev/zero", f"of={disk}/filler", "bs=1M"], check=False)
        synced, other = ((volume / name).open("wb", 0) for name in ("synced", "other"))
        for file in (other, synced):
            file.write(b"x" * 500_000)
        with pytest.raises(OSError, match="No space"):
            os.fsync(synced.fileno())
        synced.close()
        driver.stop("mounts")
        driver.start("mounts")
        for call in (lambda: os.fsync(other.fileno()), other.close):
            with pytest.raises(OSError, match=r"Input/output|No space"):
                call()
