"""Linux system calls that some builds of Python leave out.

Python has a call only if the C library and the kernel headers on the machine that built it had the
call. conda-forge builds against old ones, so its Python lacks `os.memfd_create`, `os.pidfd_open`,
`signal.pidfd_send_signal` and the flags of `os.preadv`, whatever the running kernel can do. This
module calls the running machine's C library instead.

Invariant: nothing that Python has is replaced.
"""

import ctypes
import errno
import os
import platform
import signal
import sys

RWF_NOWAIT = 0x08
_MFD_CLOEXEC = 0x01
_SYNC_FILE_RANGE_WRITE = 0x02
_SYNC_FILE_RANGE_WRITE_AND_WAIT = 0x07
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434  # on all architectures but Alpha and MIPS
# For musl, which has no function of that name. These are the numbers for 64-bit programs.
_PREADV2_BY_MACHINE = {"x86_64": 327, "aarch64": 286, "riscv64": 286, "loongarch64": 286}
_PREADV2 = _PREADV2_BY_MACHINE.get(platform.machine()) if sys.maxsize > 1 << 32 else None


def add_missing_calls() -> None:
    """Give `os` and `signal` the calls that they lack. Importing `dfs.runtime` does this."""
    for module, call in ((os, memfd_create), (os, pidfd_open), (signal, pidfd_send_signal)):
        if not hasattr(module, call.__name__):
            setattr(module, call.__name__, call)


def memfd_create(name: str, flags: int = _MFD_CLOEXEC) -> int:
    """As `os.memfd_create`."""
    return _call("memfd_create", os.fsencode(name), ctypes.c_uint(flags))


def pidfd_open(pid: int, flags: int = 0) -> int:
    """As `os.pidfd_open`."""
    return _call("syscall", *map(ctypes.c_long, (_PIDFD_OPEN, pid, flags)))


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """As `signal.pidfd_send_signal`."""
    _call("syscall", *map(ctypes.c_long, (_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)))


def pread_nowait(descriptor: int, buffer: memoryview, offset: int) -> int:
    """Call preadv2(2) with RWF_NOWAIT. The buffer must not be empty. Raises OSError."""
    if hasattr(os, "RWF_NOWAIT"):
        return os.preadv(descriptor, [buffer], offset, RWF_NOWAIT)
    first = ctypes.c_char.from_buffer(buffer)
    vector = (ctypes.c_size_t * 2)(ctypes.addressof(first), buffer.nbytes)  # a struct iovec
    if _PREADV2 is None or hasattr(_libc, "preadv64v2"):
        return _call("preadv64v2", descriptor, vector, 1, ctypes.c_int64(offset), RWF_NOWAIT)
    arguments = _PREADV2, descriptor, ctypes.addressof(vector), 1, offset, 0, RWF_NOWAIT
    return _call("syscall", *map(ctypes.c_long, arguments))


def sync_file_range(descriptor: int, offset: int, *, wait: bool) -> None:
    """Call sync_file_range(2) up to the end of the file. Raises OSError."""
    flags = _SYNC_FILE_RANGE_WRITE_AND_WAIT if wait else _SYNC_FILE_RANGE_WRITE
    _call("sync_file_range", descriptor, ctypes.c_int64(offset), ctypes.c_int64(0), flags)


def syncfs(descriptor: int) -> None:
    """Call syncfs(2). Raises OSError."""
    _call("syncfs", descriptor)


_libc = ctypes.CDLL(None, use_errno=True)


def _call(name: str, *arguments: object) -> int:
    """Call a function of the C library. Raises OSError, with EOPNOTSUPP if there is none."""
    function = getattr(_libc, name, None)
    if function is None:
        raise OSError(errno.EOPNOTSUPP, f"the C library has no {name}")
    result: int = function(*arguments)
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result
