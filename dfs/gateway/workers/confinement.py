"""Confines a process that parses users' files, so that a bug in a decoder gains them nothing.

After `confine` the process can compute, read its standard input and write its standard output. A
seccomp filter refuses every other system call with EPERM: it reaches no file, socket or other
process, and cannot map code. The filter is made with the system's libseccomp. It needs no privilege
and no namespace, so it also works under the systemd unit and in containers.
"""

import ctypes
import errno
import mmap
import os
import platform
import resource
import sys
from collections.abc import Mapping
from contextlib import suppress
from types import LazyImportType

NOBODY = 65534
LIMITS = {
    resource.RLIMIT_AS: 1 << 30,
    resource.RLIMIT_CPU: 15,
    resource.RLIMIT_FSIZE: 16 << 20,
    resource.RLIMIT_CORE: 0,
    resource.RLIMIT_NOFILE: 0,
    resource.RLIMIT_NPROC: 8192,  # threads; those of the user's other processes count, too
}
# What a worker writes in place of a result if it lacks one of these.
NO_SECCOMP, NO_LIBHEIF = b"!libseccomp2", b"!libheif1"

_HARMLESS = (
    *("brk", "munmap", "mremap", "madvise", "exit", "exit_group", "restart_syscall"),
    *("futex", "futex_time64", "set_robust_list", "rseq", "sched_yield", "sched_getaffinity"),
    *("rt_sigaction", "rt_sigprocmask", "rt_sigreturn", "sigreturn", "getpid", "gettid"),
    *("clock_gettime", "clock_gettime64", "clock_nanosleep", "gettimeofday", "getrandom"),
)
_ALLOW, _ERRNO, _MASKED_EQUAL = 0x7FFF0000, 0x00050000, 7  # of seccomp.h
_CLONE_THREAD, _ALL_BITS = 0x10000, 2**32 - 1


class _Condition(ctypes.Structure):
    """`struct scmp_arg_cmp`: an argument, under a mask, has a value."""

    _fields_ = (
        ("argument", ctypes.c_uint),
        ("comparison", ctypes.c_int),
        ("mask", ctypes.c_uint64),
        ("value", ctypes.c_uint64),
    )


def confine(limits: Mapping[int, int] = LIMITS) -> None:
    """Give up what decoding does not need. It cannot be undone. Raises OSError if it fails.

    Modules and libraries cannot be loaded afterwards.
    """
    resolve_lazy_imports()
    library = ctypes.CDLL("libseccomp.so.2")
    try:
        if os.getuid() == 0:
            os.setgid(NOBODY)
            os.setgroups([])
            os.setuid(NOBODY)
    except OSError as error:
        if error.errno != errno.EINVAL:  # a user namespace that has no other user
            raise
    for kind, most in limits.items():
        hard = resource.getrlimit(kind)[1]
        limit = most if hard == resource.RLIM_INFINITY else min(most, hard)
        resource.setrlimit(kind, (limit, limit))
    _filter_calls(library)


def resolve_lazy_imports() -> None:
    """Load what the loaded modules have put off with `lazy import`, and what those have put off."""
    seen: set[str] = set()
    while names := sys.modules.keys() - seen:
        seen |= names
        for module in [sys.modules[name] for name in names]:
            for attribute, value in list(getattr(module, "__dict__", {}).items()):
                if type(value) is LazyImportType:
                    with suppress(ImportError):  # those of other systems, and optional ones
                        getattr(module, attribute)


def _filter_calls(library: ctypes.CDLL) -> None:
    library.seccomp_init.restype = ctypes.c_void_p
    context = ctypes.c_void_p(library.seccomp_init(_ERRNO | errno.EPERM))

    def rule(name: str, *conditions: tuple[int, int, int], action: int = _ALLOW) -> None:
        number = library.seccomp_syscall_resolve_name(name.encode())
        if number >= 0:  # else this architecture has no such call
            each = (_Condition(at, _MASKED_EQUAL, mask, value) for at, mask, value in conditions)
            array = (_Condition * len(conditions))(*each)
            _check(library.seccomp_rule_add_array(context, action, number, len(array), array))

    for name in _HARMLESS:
        rule(name)
    rule("read", (0, _ALL_BITS, 0))
    for output in (1, 2):
        rule("write", (0, _ALL_BITS, output))
    no_code, no_file = (2, mmap.PROT_EXEC, 0), (3, mmap.MAP_ANONYMOUS, mmap.MAP_ANONYMOUS)
    rule("mmap", no_code, no_file)
    rule("mmap2", no_code, no_file)
    rule("mprotect", no_code)
    # The HEVC decoder needs a thread. No filter sees the flags of clone3, so libc has to fall back.
    rule("clone", (int(platform.machine().startswith("s390")), _CLONE_THREAD, _CLONE_THREAD))
    rule("clone3", action=_ERRNO | errno.ENOSYS)
    _check(library.seccomp_load(context))


def _check(result: int) -> None:
    if result:
        raise OSError(-result, os.strerror(-result))
