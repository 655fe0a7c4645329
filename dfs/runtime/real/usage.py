"""The resources that this process uses, from /proc, and its limit of open files."""

import logging
import os
import resource
import time

from dfs.runtime.env import Usage

log = logging.getLogger(__name__)

_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
# Field 22 in proc(5), counted from the first field after the name, which is field 3.
_STARTED_FIELD = 19


def usage_of_this_process() -> Usage:
    """Return memory, open files, processor time and start time."""
    cpu = os.times()
    return Usage(
        resident_bytes=_resident_pages() * _PAGE_BYTES,
        open_files=len(os.listdir("/proc/self/fd")) - 1,  # without the one that lists the directory
        max_open_files=resource.getrlimit(resource.RLIMIT_NOFILE)[0],
        cpu_s=cpu.user + cpu.system,
        started_s=time.time() - time.clock_gettime(time.CLOCK_BOOTTIME) + _started_after_boot_s(),
    )


def allow_open_files() -> None:
    """Raise the soft limit of open files to the hard limit.

    systemd.exec(5) recommends this for programs that do not use select(). The default of 1024 is
    for programs that do.

    Programs that this process starts inherit it. The only other program is fusermount3, which ends
    at once and does not use select() either.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == hard:
        return
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    except (OSError, ValueError) as error:  # the hard limit is above the kernel's present maximum
        log.warning("no more than %d files can be open at a time: %s", soft, error)


def _resident_pages() -> int:
    with open("/proc/self/statm", encoding="ascii") as file:
        return int(file.read().split()[1])


def _started_after_boot_s() -> float:
    with open("/proc/self/stat", "rb") as file:
        after_name = file.read().rpartition(b") ")[2]
    return int(after_name.split()[_STARTED_FIELD]) / _TICKS_PER_S
