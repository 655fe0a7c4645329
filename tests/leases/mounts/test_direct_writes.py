"""Writes with O_DIRECT, AIO and io_uring that fail, are divided or are killed."""

import errno
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.async_io import BAD_ADDRESS, Aio, Pwrite, Uring, address_of, aligned
from tests.support.syscalls import opened, refused

pytestmark = pytest.mark.mount

MIB = 1 << 20
APPENDING = os.O_WRONLY | os.O_APPEND
WAYS = {
    "pwrite": (Pwrite, os.O_RDWR | os.O_DIRECT),
    "aio": (Aio, APPENDING),
    "aio-cached": (Aio, os.O_RDWR | os.O_DIRECT),
    "uring": (Uring, os.O_WRONLY),
    "uring-cached": (Uring, os.O_RDWR | os.O_DIRECT),
}
KILLED = """
import os, sys
from tests.support.async_io import Aio, address_of, aligned
file, memory, aio = os.open(sys.argv[1], os.O_WRONLY | os.O_APPEND), aligned(bytes(8)), Aio()
while True:
    aio.write(file, address_of(memory), 8, 0)
    print(flush=True)
"""


def lines(count: int) -> list[bytes]:
    return [b"%07d\n" % number for number in range(count)]


def append_lines(path: Path, count: int) -> None:
    with opened(path, APPENDING) as log:
        for line in lines(count):
            os.write(log, line)
            os.fsync(log)


def limit(cluster, folder: Path, size: str) -> None:
    command = sys.executable, "-m", "dfs.cli.main", "--config", cluster.root / "client.toml"
    subprocess.run([*command, "quota", "set", f"/{folder.name}", "--bytes", size], check=True)


@pytest.mark.long_except("aio-EDQUOT", "pwrite-EFAULT")
@pytest.mark.parametrize("failure", [errno.EDQUOT, errno.EFAULT], ids=errno.errorcode.get)
@pytest.mark.parametrize("way", WAYS)
def test_a_failed_write_cuts_off_nothing_that_another_mount_appends(cluster, sides, way, failure):
    """After such a write the kernel truncates the file to the size that it knows."""
    here, there = (side / "log" for side in sides)
    if failure == errno.EDQUOT:
        limit(cluster, sides[0], "512K")
    here.touch()
    (interface, flags), memory = WAYS[way], aligned(bytes(MIB))
    address = BAD_ADDRESS if failure == errno.EFAULT else address_of(memory)
    with interface() as writer, opened(here, flags) as file, ThreadPoolExecutor() as pool:
        appending = pool.submit(append_lines, there, 60)
        while not appending.done():
            with refused(failure):
                writer.write(file, address, MIB, 4 * MIB)
        appending.result()
        assert here.read_bytes() == there.read_bytes() == b"".join(lines(60))
        os.ftruncate(file, 8)
        assert there.read_bytes() == lines(1)[0]


@pytest.mark.parametrize("interface", [Aio, Uring])
def test_the_parts_of_large_appends_stay_together_and_in_order(sides, interface):
    def append(who: int) -> None:
        memory = aligned(b"".join(bytes([3 * who + part]) * MIB for part in range(3)))
        with interface() as writer, opened(sides[who] / "log", APPENDING | os.O_CREAT) as file:
            for _ in range(5):
                assert writer.write(file, address_of(memory), 3 * MIB, 0) == 3 * MIB

    with ThreadPoolExecutor() as pool:
        list(pool.map(append, range(2)))
    parts = (sides[0] / "log").read_bytes()[::MIB]
    records = sorted(parts[at : at + 3] for at in range(0, len(parts), 3))
    assert records == [b"\0\1\2"] * 5 + [b"\3\4\5"] * 5


@pytest.mark.long_except("uring")
@pytest.mark.parametrize("way", WAYS)
def test_a_write_that_fails_in_a_later_part_reports_what_it_has_written(cluster, sides, way):
    limit(cluster, sides[0], "2560K")
    (interface, flags), memory = WAYS[way], aligned(b"x" * 4 * MIB)
    with interface() as writer, opened(sides[0] / "f", flags | os.O_CREAT) as file:
        written = writer.write(file, address_of(memory), 4 * MIB, 0)
    assert 2 * MIB <= written < 3 * MIB
    assert (sides[1] / "f").read_bytes() == b"x" * written


def test_killed_appenders_cut_off_nothing_that_another_mount_appends(sides):
    here, there = (side / "log" for side in sides)
    here.touch()
    with ThreadPoolExecutor() as pool:
        appending = pool.submit(append_lines, there, 100)
        while not appending.done():
            command = [sys.executable, "-c", KILLED, here]
            with subprocess.Popen(command, stdout=subprocess.PIPE) as program:
                assert program.stdout.readline()
                program.kill()
        appending.result()
    assert here.read_bytes().replace(bytes(8), b"") == b"".join(lines(100))


def test_a_truncation_to_the_same_size_sets_the_time_and_frees_space_behind_the_end(sides):
    path = sides[0] / "f"
    with opened(path, os.O_RDWR | os.O_DIRECT | os.O_CREAT) as file:
        os.pwrite(file, aligned(b"x" * MIB), 0)
        subprocess.run(["fallocate", "--keep-size", "--length", "8M", path], check=True)
        os.utime(file, (1, 1))
        os.ftruncate(file, MIB)
    found = (sides[1] / "f").stat()
    assert found.st_mtime > 1
    assert (found.st_size, found.st_blocks * 512) == (MIB, MIB)
