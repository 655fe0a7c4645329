"""What the next process of a mount knows of writes that a full or failed disk has refused."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.csi.driver import NEEDS, Driver
from tests.local.driver import Local
from tests.waiting import until

pytestmark = NEEDS


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    """The only chunkserver has a small disk, and the driver's mounts give up after a second."""
    local = Local(tmp_path)
    (disk := disk_of(local)).mkdir(parents=True)
    with ExitStack() as stack:
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=100m,mode=700", "x", disk], check=True)
        stack.callback(subprocess.run, ["umount", disk], check=True)
        stack.callback(local, "down", "--force")
        local.ok("up", "--masters", 1, "--chunkservers", 1)
        with (local.root / "client.toml").open("a") as config:
            config.write("\n[limits]\nretry_for_s = 1\n")
        stack.callback((made := Driver(local, tmp_path / "node")).end)
        yield made


def disk_of(local: Local) -> Path:
    return local.root / "chunkserver-1"


def test_a_refused_write_stays_refused_for_the_next_process(driver: Driver) -> None:
    volume, filler = driver.publish(driver.create("full")), disk_of(driver.local) / "filler"
    subprocess.run(["dd", "if=/dev/zero", f"of={filler}", "bs=1M"], check=False)
    until(lambda: shutil.disk_usage(volume).free < 500_000)
    with (volume / "file").open("wb", 0) as file:
        file.write(b"small")
        with pytest.raises(OSError, match="No space"):
            file.write(b"x" * 500_000)
        filler.unlink()
        driver.stop("mounts")
        driver.start("mounts")
        os.fsync(file.fileno())
    assert (volume / "file").read_bytes() == b"small"


def test_a_write_error_outlasts_the_process_that_has_seen_it(driver: Driver) -> None:
    volume = driver.publish(driver.create("failed"))
    file = (volume / "file").open("wb", 0)
    file.write(b"x" * 500_000)
    os.fsync(file.fileno())
    (disk_of(driver.local) / "identity.json").unlink()
    until(lambda: not shutil.disk_usage(volume).free)
    file.write(b"y")
    driver.stop("mounts")
    driver.start("mounts")
    for call in (lambda: os.fsync(file.fileno()), file.close):
        with pytest.raises(OSError, match="Input/output"):
            call()
