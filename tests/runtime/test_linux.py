"""dfs works on a Python that was built without newer system calls, and on Linux 5.10."""

import errno
import os
import re
import signal
import subprocess
import sys
from contextlib import closing, nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from chunkserver.disk.sectors import read_around
from dfs.layout import BLOCK_BYTES
from dfs.net.rpc.tls_contexts import Encryption
from dfs.runtime import linux
from dfs.runtime.real import RealDisk
from tests import house

LEFT_OUT = (
    (os, "memfd_create"),
    (os, "pidfd_open"),
    (os, "RWF_NOWAIT"),
    (signal, "pidfd_send_signal"),
)


@pytest.fixture
def lean_python(monkeypatch: pytest.MonkeyPatch) -> None:
    for module, name in LEFT_OUT:
        monkeypatch.delattr(module, name, raising=False)
    linux.add_missing_calls()


@pytest.mark.usefixtures("lean_python")
def test_a_server_makes_its_certificate() -> None:
    assert len(Encryption().offer()) == 32
    descriptor = os.memfd_create("test")
    assert not os.get_inheritable(descriptor)
    os.close(descriptor)


@pytest.mark.usefixtures("lean_python")
def test_a_process_is_signalled_through_its_pidfd() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        descriptor = os.pidfd_open(child.pid)
        signal.pidfd_send_signal(descriptor, signal.SIGTERM)
        assert child.wait() == -signal.SIGTERM
    with pytest.raises(ProcessLookupError):
        signal.pidfd_send_signal(descriptor, signal.SIGTERM)
    os.close(descriptor)


def read_cached(path: Path, offset: int) -> bytes | None:
    file, buffer = RealDisk().open(str(path)), bytearray(100)
    got = file.pread_cached(memoryview(buffer), offset)
    file.close()
    return None if got is None else bytes(buffer[:got])


def test_cached_reads_give_the_same_without_the_flags_of_preadv(
    tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    (path := tmp_path / "file").write_bytes(b"0123456789")
    usual = read_cached(path, 4)
    request.getfixturevalue("lean_python")
    assert read_cached(path, 4) == usual
    assert usual in (b"456789", None)  # some file systems have no such reads


def test_cached_reads_give_the_same_with_a_c_library_that_lacks_them(
    tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    (path := tmp_path / "file").write_bytes(b"0123456789")
    usual = read_cached(path, 4)
    request.getfixturevalue("lean_python")
    monkeypatch.setattr(linux, "_libc", SimpleNamespace(syscall=linux._libc.syscall))
    assert read_cached(path, 4) == usual


def test_a_lane_reads_the_same_with_a_c_library_that_lacks_preadv2(tmp_path: Path) -> None:
    root, program = Path(__file__).parents[2], tmp_path / "program"
    source = root / "tests/chunkserver/lanes/old_musl.c"
    subprocess.run(["cc", "-Wall", "-Werror", f"-I{root}", "-o", program, source], check=True)
    (path := tmp_path / "file").write_bytes(b"012345")
    with open(path, "rb") as file:
        done = subprocess.run([program], stdin=file, capture_output=True, check=False)
    expected = (0, b"2345") if read_cached(path, 2) else (errno.EOPNOTSUPP, b"")
    assert (done.returncode, done.stdout) == expected


def test_a_cached_read_that_ends_early_is_not_taken_for_the_end_of_the_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """readv(2), BUGS: Linux 5.9 and 5.10 may return 0 with RWF_NOWAIT before the end."""
    preadv = os.preadv

    def as_linux_5_10(descriptor: int, buffers: list[memoryview], offset: int, flags: int) -> int:
        return preadv(descriptor, [buffers[0][:4]], offset) if offset in (0, 8) else 0

    monkeypatch.setattr(os, "RWF_NOWAIT", linux.RWF_NOWAIT, raising=False)
    monkeypatch.setattr(os, "preadv", as_linux_5_10)
    (path := tmp_path / "file").write_bytes(b"0123456789")
    assert read_cached(path, 0) is None
    assert read_cached(path, 8) == b"89"


@pytest.mark.parametrize("code", [errno.ENODATA, errno.EILSEQ, errno.ETIMEDOUT])
def test_a_devices_own_errors_are_bad_sectors_for_a_direct_read(code, tmp_path, monkeypatch):
    def preadv(descriptor, buffers, offset):
        if offset <= BLOCK_BYTES < offset + len(buffers[0]):
            raise OSError(code, os.strerror(code))
        return len(buffers[0])

    (path := tmp_path / "file").write_bytes(bytes(3 * BLOCK_BYTES))
    monkeypatch.setattr(os, "preadv", preadv)
    with closing(RealDisk().open(str(path))) as file:
        view = memoryview(bytearray(3 * BLOCK_BYTES))
        assert read_around(file, view, 0, uncached=True) == (2 * BLOCK_BYTES, [1])


@pytest.mark.parametrize("is_sandbox", [True, False])
def test_a_write_out_is_skipped_in_a_sandbox_but_fails_if_the_disk_refuses(
    is_sandbox: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A device's "operation not supported" is reported once, and the next sync would succeed."""

    def refuse(descriptor: int, offset: int, *, wait: bool) -> None:
        if not is_sandbox:
            linux.sync_file_range(descriptor, offset, wait=wait)
        raise OSError(errno.EOPNOTSUPP, "refused")

    monkeypatch.setattr("dfs.runtime.real.disk.sync_file_range", refuse)
    outcome = nullcontext() if is_sandbox else pytest.raises(OSError, match="refused")
    with closing(RealDisk().open(f"{tmp_path}/file", write=True, create=True)) as file, outcome:
        file.write_out(wait=True)


def test_a_name_that_cannot_be_looked_up_is_not_taken_for_absent(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "loop").symlink_to("loop")
    assert not RealDisk().exists(f"{tmp_path}/none")
    assert not RealDisk().exists(f"{tmp_path}/file/below")
    with pytest.raises(OSError, match=os.strerror(errno.ELOOP)):
        RealDisk().exists(f"{tmp_path}/loop")


def test_any_failed_sync_of_a_directory_is_an_io_error(tmp_path, monkeypatch):
    def fsync(descriptor):
        raise OSError(errno.ENOSPC, "thin pool")

    monkeypatch.setattr(os, "fsync", fsync)
    with pytest.raises(OSError, match="a sync failed: thin pool") as caught:
        RealDisk().sync_directory(str(tmp_path))
    assert caught.value.errno == errno.EIO


def test_importing_the_runtime_adds_the_calls() -> None:
    program = (
        "import os; vars(os).pop('pidfd_open', None); import dfs.runtime; "
        "os.close(os.pidfd_open(os.getpid()))"
    )
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0


def test_whoever_needs_such_a_call_imports_the_runtime() -> None:
    lacking = [*(name for _, name in LEFT_OUT), "copy_file_range", r"RWF_\w+", r"MFD_\w+"]
    use = re.compile(rf"\b(?:os|signal)\.({'|'.join(lacking)})\b")
    users = 0
    for module in house.tree_modules(*house.PACKAGES):
        used = set(use.findall(module.source))
        if used and not module.path.startswith(house.SEAM):
            users += 1
            assert used <= {"memfd_create", "pidfd_open", "pidfd_send_signal"}, module.path
            assert re.search(r"(from|import) dfs\.runtime\b", module.source), module.path
    assert users


def test_unmounting_watches_a_process_without_these_calls() -> None:
    program = (
        "import os; vars(os).pop('pidfd_open', None); from fuse import unmounting; "
        "from fuse.callers import processes; "
        "assert processes.watch(processes.own_identity().as_dict())"
    )
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0
