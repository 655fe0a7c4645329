"""A write that a full cluster has refused is no error of its file, and is not repeated later."""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.csi.driver import NEEDS, Driver
from tests.local.driver import Local
from tests.waiting import until

pytestmark = NEEDS


def test_a_refused_write_stays_refused_for_the_next_process(tmp_path: Path) -> None:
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
        until(lambda: shutil.disk_usage(volume).free < 500_000)
        with (volume / "file").open("wb", 0) as file:
            file.write(b"small")
            with pytest.raises(OSError, match="No space"):
                file.write(b"x" * 500_000)
            (disk / "filler").unlink()
            driver.stop("mounts")
            driver.start("mounts")
            os.fsync(file.fileno())
        assert (volume / "file").read_bytes() == b"small"
