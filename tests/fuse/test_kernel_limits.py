"""What no mount can prevent, shown on the real kernel: the exceptions of the guarantees.

If a test here fails on a newer kernel, an exception may have become unnecessary.
"""

import errno
import os
import signal
import subprocess
import sys
from contextlib import contextmanager
from functools import partial

import pyfuse3
import pytest
import trio

from dfs.daemon.mountinfo import mounted_at
from dfs.errors import os_failure
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.messages.sizes import NewSize
from fuse.coherence import leases
from fuse.coherence.notices import DropPages
from fuse.coherence.pages import Pages
from fuse.coherence.ranges import ALL
from fuse.lifecycle import mountpoints
from tests.coherence.mounts import NOBODY, abort
from tests.support.silent_mount import PATIENCE_S, Silence, mounted

pytestmark = pytest.mark.mount

in_thread = trio.to_thread.run_sync

# Each program has the file `f` open, prints a line when it is ready, and then waits for one.
START = """
import fcntl, mmap, os, sys, tempfile
scratch = tempfile.TemporaryFile()
f = os.open(sys.argv[1], os.O_RDWR)
mapping = mmap.mmap(f, 0)
mapping[0]
"""
WAITS = """
print(flush=True)
sys.stdin.readline()
"""


@contextmanager
def program(path, text, *, first=""):
    """In another process, since a page fault would block this one's event loop."""
    words = [sys.executable, "-c", START + first + WAITS + text, str(path)]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        yield process


async def ready(process):
    await in_thread(process.stdout.readline)


def start(process):
    process.stdin.write(b"\n")
    process.stdin.flush()


async def until_waiting(silence):
    with trio.fail_after(PATIENCE_S):
        while not silence.waiting:
            await trio.lowlevel.checkpoint()


async def output(process):
    return (await in_thread(process.communicate, b"\n"))[0].decode().split()


async def write_unseen(client, offset, data):
    """As another mount whose recall and announcement this one has missed."""
    file = await client.open_file((await client.lookup(1, b"f")).inode, ROOT, write=True)
    await file.write(offset, data)
    await file.close()


def test_a_mount_that_cannot_act_leaves_mappings_and_sendfile_with_old_bytes_and_sizes(tmp_path):
    text = """
sent = os.sendfile(copy := scratch.fileno(), f, 0, 99)
print(mapping[:].decode(), os.pread(copy, sent, 0).decode(), os.pread(f, 99, 0).decode())
"""

    async def body(client):
        with program(tmp_path / "m/f", text) as process:
            await ready(process)
            await write_unseen(client, 0, b"new-and-longer")
            assert await output(process) == ["12345", "12345", "new-and-longer"]

    trio.run(mounted, tmp_path / "m", body)


def test_dropping_all_pages_does_not_make_the_kernel_forget_a_size(tmp_path):
    """That is all that a mount can do when it is cut off."""
    text = """
import ctypes
sent = os.sendfile(copy := scratch.fileno(), f, 0, 9999)
libc = ctypes.CDLL(None)
libc.mmap.restype = ctypes.c_void_p
at = libc.mmap(None, 8192, mmap.PROT_READ, mmap.MAP_SHARED, f, ctypes.c_long(0))
if not os.fork():
    ctypes.string_at(at + 4096, 1)
    os._exit(0)
print(os.pread(copy, sent, 0).decode(), os.WTERMSIG(os.wait()[1]))
"""

    async def body(client):
        with program(tmp_path / "m/f", text) as process:
            await ready(process)
            await write_unseen(client, 0, b"n" * 8192)
            (file,) = client.kernel_cache.files
            await client.kernel_cache.files.drop(file.inode)
            assert await output(process) == ["nnnnn", str(signal.SIGBUS.value)]

    trio.run(mounted, tmp_path / "m", body)


def test_the_kernel_sets_the_position_after_an_append_from_its_own_size(tmp_path):
    text = """
os.write(log, b"mine")
print(os.lseek(log, 0, os.SEEK_CUR), os.pread(f, 99, 0).decode())
"""
    opens = "log = os.open(sys.argv[1], os.O_WRONLY | os.O_APPEND)"

    async def body(client):
        with program(tmp_path / "m/f", text, first=opens) as process:
            await ready(process)
            await write_unseen(client, 5, b"theirs")
            assert await output(process) == ["9", "12345theirsmine"]

    trio.run(mounted, tmp_path / "m", body)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")
def test_the_kernel_decides_by_the_owner_that_it_saw_last(tmp_path):
    """Even when the mount has told it that the attributes are invalid."""
    text = f"""
os.setuid({NOBODY})
try:
    os.fchmod(f, 0o600)
except PermissionError as error:
    print(error.errno)
os.fstat(f)
os.fchmod(f, 0o600)
print("changed")
"""

    async def body(client):
        with program(tmp_path / "m/f", text) as process:
            await ready(process)
            (file,) = client.kernel_cache.files
            await client.set_attributes(SetAttributes(file.inode, ROOT, uid=NOBODY))
            await in_thread(pyfuse3.invalidate_inode, file.inode, True)
            assert await output(process) == [str(errno.EPERM), "changed"]

    trio.run(partial(mounted, allow_other=True), tmp_path / "m", body)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")
@pytest.mark.parametrize("is_open", [True, False])
def test_the_kernel_checks_the_old_mode_if_a_notice_crosses_the_new_one(tmp_path, is_open):
    """For an open file the mount has the kernel fetch the mode first."""
    holds = f"""
path = os.open(sys.argv[1], os.O_PATH)
if not {is_open}:
    mapping.close()
    os.close(f)
os.setuid({NOBODY})
"""
    text = "print(os.access(f'/proc/self/fd/{path}', os.R_OK))"

    async def body(client):
        with program(tmp_path / "m/f", text, first=holds) as process:
            await ready(process)
            inode, sizes = (await client.lookup(1, b"f")).inode, client.kernel_cache.sizes
            with trio.fail_after(PATIENCE_S):
                while bool(client.kernel_cache.files.get(inode)) != is_open:
                    await trio.lowlevel.checkpoint()
            await client.set_attributes(SetAttributes(inode, ROOT, mode=0o600))
            await client.kernel_cache.files.drop(inode)  # as its recall does

            catch_up = sizes.catch_up

            async def crossed(found, pid):
                found = await catch_up(found, pid)
                if pid == process.pid:
                    pyfuse3.invalidate_inode(inode, True)
                return found

            sizes.catch_up = crossed
            assert await output(process) == [str(not is_open)]

    trio.run(partial(mounted, allow_other=True), tmp_path / "m", body)


def test_the_kernel_repeats_a_rename_only_once(tmp_path):
    async def body(client):
        attempts = []

        async def refuse(operation):
            attempts.append(operation)
            raise os_failure(errno.ESTALE, "another mount has been first")

        client.perform = refuse
        with pytest.raises(OSError, match="Stale"):
            await in_thread(os.rename, tmp_path / "m/f", tmp_path / "m/g")
        assert len(attempts) == 2

    trio.run(mounted, tmp_path / "m", body)


TRUNCATES = "os.ftruncate(f, 9000)"


async def hold_truncation(client, process):
    """Start the program, and return when its truncation waits for the event that is returned."""
    held, set_attributes = Silence(), client.set_attributes
    held.has_come = True

    async def set_later(operation):
        await held.wait()
        return await set_attributes(operation)

    client.set_attributes = set_later
    start(process)
    await until_waiting(held)
    return held.over


def test_the_kernel_writes_no_page_back_during_a_truncation(tmp_path):
    async def body(client):
        with program(tmp_path / "m/f", TRUNCATES, first="mapping[:3] = b'new'") as process:
            await ready(process)
            (file,) = client.kernel_cache.files
            go_on = await hold_truncation(client, process)
            drop = DropPages(file.inode, (ALL,))
            end = await client.kernel_cache.files.notices.until_done_or_blocked(drop)
            arrived = file.write_backs.arrived
            go_on.set()
            await output(process)
            assert (end, arrived) == (None, 0)

    trio.run(mounted, tmp_path / "m", body)


def test_a_read_fails_if_the_file_shrinks_while_a_call_here_extends_it(tmp_path, monkeypatch):
    """The kernel takes no size during that call."""
    extends = "os.pwrite(f, b'far', 1 << 16)"
    reads = """
import ctypes, errno
libc = ctypes.CDLL(None, use_errno=True)  # Python would repeat the call
sent = libc.sendfile(scratch.fileno(), f, None, ctypes.c_size_t(5))
print(sent, errno.errorcode.get(ctypes.get_errno()), flush=True)
"""

    async def body(client):
        path, arrival = tmp_path / "m/f", Silence()
        with program(path, extends) as writer, program(path, reads) as reader:
            await ready(writer)
            await ready(reader)
            (file,) = client.kernel_cache.files
            await client.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=2))
            await client.kernel_cache.files.drop(file.inode)
            file.calls = Held(file.calls, arrival)
            start(writer)
            await until_waiting(arrival)
            start(reader)
            shown = await in_thread(reader.stdout.readline)
            arrival.over.set()
            await output(reader)
            await output(writer)
            assert shown == b"-1 EINTR\n"

    async def size(lease):
        return 2

    monkeypatch.setattr(leases._Alone, "size", size)
    monkeypatch.setattr(Pages, "may_write_at_once", lambda *arguments: False)
    trio.run(mounted, tmp_path / "m", body)


def test_a_size_arrives_although_the_program_that_has_truncated_never_sleeps(tmp_path):
    """No exception: its processor time shows that it has applied the truncation."""
    spins = f"{TRUNCATES}\nprint(flush=True)\nwhile True: pass"

    async def body(client):
        path, arrival = tmp_path / "m/f", Silence()
        with program(path, spins) as spinner, program(path, "os.pwrite(f, b'x', 0)") as writer:
            try:
                await ready(writer)
                await ready(spinner)
                start(spinner)
                await ready(spinner)
                (file,) = client.kernel_cache.files
                file.calls = Held(file.calls, arrival)
                file.calls.is_wanted = True  # so the question waits, with the inode's lock
                start(writer)
                await until_waiting(arrival)
                await write_unseen(client, 9000, b"more")
                with trio.fail_after(PATIENCE_S):
                    await client.kernel_cache.take_size(NewSize(file.inode, 9004))
                assert client.kernel_cache.files.notices.in_flight == 1  # the barrier
            finally:
                spinner.kill()
                arrival.over.set()
                await in_thread(spinner.wait)
                await output(writer)

    trio.run(mounted, tmp_path / "m", body)


def test_the_kernel_does_not_pass_on_rwf_append(tmp_path):
    """The mount looks at the system call only if it knows that the file has changed hands."""
    text = """
from tests.support.syscalls import RWF_APPEND, pwrite_with
pwrite_with(RWF_APPEND, f, b"mine", 0)
print(os.pread(os.open(sys.argv[1], os.O_RDONLY), 99, 0).decode())
"""

    async def body(client):
        with program(tmp_path / "m/f", text) as process:
            await ready(process)
            await write_unseen(client, 5, b"theirs")
            assert await output(process) == ["12345miners"]

    trio.run(mounted, tmp_path / "m", body)


def test_the_kernel_shows_a_cached_append_at_the_old_end_before_the_mount_can_act(tmp_path):
    appends = """
fcntl.fcntl(f, fcntl.F_SETFL, os.O_APPEND)
os.write(f, b"mine")
print(os.pread(f, 99, 0).decode())
"""
    peeks = """
import ctypes
print(ctypes.string_at(ctypes.addressof(ctypes.c_char.from_buffer(mapping)), 9).decode())
"""

    async def body(client):
        path, arrival = tmp_path / "m/f", Silence()
        with program(path, appends) as appender, program(path, peeks) as reader:
            await ready(appender)
            await ready(reader)
            await write_unseen(client, 5, b"theirs")
            (file,) = client.kernel_cache.files
            file.calls = Held(file.calls, arrival)
            start(appender)
            await until_waiting(arrival)
            start(reader)
            shown = await in_thread(reader.stdout.readline)
            arrival.over.set()
            await output(reader)
            assert (shown, await output(appender)) == (b"12345mine\n", ["12345theirsmine"])

    trio.run(mounted, tmp_path / "m", body)


def test_the_kernel_shows_and_drops_the_bytes_of_a_write_that_is_on_its_way(tmp_path, monkeypatch):
    """The mount cannot make the second read wait: the write may as well wait for its page."""
    writes = """
os.pwrite(f, b"new", 0)
print(os.pread(f, 99, 0).decode())
"""
    reads = """
print(mapping[:].decode(), os.pread(f, 99, 0).decode(), flush=True)
"""
    monkeypatch.setattr(Pages, "may_write_at_once", lambda *arguments: False)

    async def body(client):
        path, arrival = tmp_path / "m/f", Silence()
        with program(path, writes) as writer, program(path, reads) as reader:
            await ready(writer)
            await ready(reader)
            await write_unseen(client, 4, b"5")  # at a new mtime, the kernel drops all pages
            (file,) = client.kernel_cache.files
            file.calls = Held(file.calls, arrival)
            start(writer)
            await until_waiting(arrival)
            start(reader)
            shown = await in_thread(reader.stdout.readline)
            arrival.over.set()
            await output(reader)
            assert (shown, await output(writer)) == (b"new45 12345\n", ["new45"])

    trio.run(mounted, tmp_path / "m", body)


class Held:
    """A file's `WriteCalls`, with which a write waits right after its arrival."""

    def __init__(self, calls, silence):
        self._calls, silence.has_come = calls, True
        self.until_admitted = silence.wait

    def __getattr__(self, name):
        return getattr(self._calls, name)


REACHES = f"""
import ctypes, mmap, os, sys
from fuse.coherence import inodes
os.chdir(sys.argv[1])
os.setuid({NOBODY})
PR_SET_DUMPABLE = 4
ctypes.CDLL(None).prctl(PR_SET_DUMPABLE, 1)

def reaches():
    found = os.stat("f")
    device = f"{{os.major(found.st_dev)}}:{{os.minor(found.st_dev)}}"
    descriptor = inodes.reach(".", device, found.st_ino, [os.getppid()])
    return descriptor is not None and not os.close(descriptor)

print(inodes.may_use_handles(), reaches())
f = os.open("f", os.O_RDONLY)
print(reaches())
ctypes.CDLL(None).mmap(None, 1, mmap.PROT_READ, mmap.MAP_SHARED, f, ctypes.c_long(0))
os.close(f)
print(reaches())
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")
def test_without_root_only_descriptors_of_ones_own_programs_lead_to_a_file(tmp_path):
    (tmp_path / "f").write_bytes(b"x")
    tmp_path.chmod(0o755)
    with open(tmp_path / "f"):
        said = subprocess.check_output([sys.executable, "-c", REACHES, tmp_path], text=True)
    assert said.split() == ["False", "False", "True", "False"]


# A read keeps the last page locked, and the notice of a new size waits for that page.
BLOCKED_MOUNT = """
import pathlib, sys, trio
from dfs.messages.sizes import NewSize
from tests.support.silent_mount import mounted

async def body(client):
    print(flush=True)
    await trio.to_thread.run_sync(sys.stdin.readline)
    client.silence.has_come = True
    print(flush=True)
    while not client.silence.waiting:
        await trio.lowlevel.checkpoint()
    (file,) = client.kernel_cache.files
    await client.kernel_cache.take_size(NewSize(file.inode, 6))
    print(client.kernel_cache.files.notices.in_flight, flush=True)
    await trio.sleep_forever()

trio.run(mounted, pathlib.Path(sys.argv[1]), body)
"""
READS = """
mapping.close()
os.posix_fadvise(f, 0, 0, os.POSIX_FADV_DONTNEED)
os.sendfile(scratch.fileno(), f, 0, 5)
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")
def test_a_mount_whose_notice_is_blocked_can_be_killed(tmp_path):
    place = tmp_path / "m"
    words = [sys.executable, "-c", BLOCKED_MOUNT, str(place)]
    mount = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
    mount.stdout.readline()
    device = mounted_at(str(place)).device
    with mount, program(place / "f", READS) as reader:
        try:
            reader.stdout.readline()
            mount.stdin.write(b"\n")
            mount.stdout.readline()
            reader.stdin.close()
            assert mount.stdout.readline() == b"1\n"
            mount.kill()
            assert mount.wait(PATIENCE_S) == -signal.SIGKILL
            assert reader.wait(PATIENCE_S)
        finally:
            mount.kill()
            abort(device, tmp_path)
            mountpoints.unmount(str(place), lazy=True)
