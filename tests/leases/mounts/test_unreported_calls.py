"""What the kernel does not pass on to a mount: the flags of pwritev2(2), and leases."""

import errno
import fcntl
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.syscalls import RWF_APPEND, opened, pwrite_with

pytestmark = pytest.mark.mount

RWF_NOAPPEND = 0x20
HOLDS_LEASE = """
import fcntl, os, signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
file = os.open(sys.argv[1], os.O_RDONLY)
fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_RDLCK)
print(os.read(file, 3).decode(), flush=True)
sys.exit(signal.sigtimedwait([signal.SIGIO], 30) is None)
"""
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root sees all system calls")


@needs_root
@pytest.mark.parametrize("flags", [os.O_WRONLY, os.O_RDWR], ids=["direct", "cached"])
def test_appends_with_rwf_append_overwrite_no_others(sides, flags):
    def records(who):
        return [(b"%d %d " % (who, number)).ljust(5000, b"x") + b"\n" for number in range(60)]

    def append(who):
        with opened(sides[who] / "log", flags | os.O_CREAT) as log:
            for record in records(who):
                assert pwrite_with(RWF_APPEND, log, record, 0) == len(record)

    with ThreadPoolExecutor() as pool:
        list(pool.map(append, range(2)))
    for side in sides:
        found = (side / "log").read_bytes().splitlines(keepends=True)
        assert sorted(found) == sorted(records(0) + records(1))


@needs_root
def test_a_write_with_rwf_noappend_goes_to_its_offset(sides):
    (sides[0] / "f").write_bytes(b"old body")
    with opened(sides[0] / "f", os.O_WRONLY | os.O_APPEND) as file:
        try:
            pwrite_with(RWF_NOAPPEND, file, b"new", 0)
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            pytest.skip("the kernel is older than 6.9")
        os.write(file, b"!")
    assert (sides[1] / "f").read_bytes() == b"new body!"


def test_another_mounts_write_breaks_a_lease(sides):
    (sides[1] / "f").write_text("old")
    command = [sys.executable, "-c", HOLDS_LEASE, sides[0] / "f"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == b"old\n"
        (sides[1] / "f").write_text("new")
    assert holder.returncode == 0


def test_the_lock_of_a_directory_holds_only_within_a_mount(sides):
    """An exception of the guarantees. If this fails on a newer kernel, it can be removed."""
    with opened(sides[0], os.O_RDONLY) as here, opened(sides[1], os.O_RDONLY) as there:
        for directory in here, there:
            fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
