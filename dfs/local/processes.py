"""Recognizes and ends the processes of the cluster. `launcher` starts them.

A process is identified by its pid, its start time and the machine's boot. So another process that
later has the same pid is never confused with it. Signals are sent through a pidfd that was opened
before this check, so they reach exactly the checked process. The pidfd also reports when the
process ends.

Pid file, ROOT/run/NAME.json: {"pid": int, "started_ticks": int, "boot": text}
"""

import json
import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import trio

from dfs.local.layout import Member, Root
from dfs.runtime import Env

_STATE, _START_TIME = 0, 19  # fields of /proc/PID/stat, counted from the one after the name
_BOOT_ID = "/proc/sys/kernel/random/boot_id"


@dataclass(frozen=True)
class Process:
    """One process, distinguished from all others."""

    pid: int
    started_ticks: int
    boot: str

    @property
    def alive(self) -> bool:
        """Whether the process still runs. A zombie does not."""
        return find(self.pid) == self


def find(pid: int) -> Process | None:
    """Return the process that has this pid now, or None if there is none or it is a zombie."""
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8", errors="replace") as file:
            # The name is in parentheses, and may contain blanks and parentheses.
            fields = file.read().rpartition(")")[2].split()
    except FileNotFoundError, ProcessLookupError:
        return None
    if fields[_STATE] in ("Z", "X"):
        return None
    with open(_BOOT_ID, encoding="ascii") as file:
        return Process(pid, int(fields[_START_TIME]), file.read().strip())


def remembered(root: Root, member: Member) -> Process | None:
    """Return the process that was last started for this member, running or not, or None."""
    try:
        with open(root.pid_file(member), encoding="utf-8") as file:
            return Process(**json.load(file))
    except FileNotFoundError, TypeError, ValueError:
        return None


def running(root: Root, member: Member) -> Process | None:
    """Return the member's process if it is running."""
    process = remembered(root, member)
    return process if process is not None and process.alive else None


async def end(env: Env, process: Process, patience_s: float) -> bool:
    """Send SIGTERM, and SIGKILL after that time. Returns whether the process ended by itself."""
    with _pidfd(process) as descriptor:
        if descriptor is None:
            return True
        _signal(descriptor, signal.SIGTERM)
        if await _ended(env, descriptor, patience_s):
            return True
        _signal(descriptor, signal.SIGKILL)
        await _ended(env, descriptor, patience_s)
        return False


async def ended(env: Env, process: Process, patience_s: float) -> bool:
    """Wait for a process to end by itself. Returns False if it still runs after that time."""
    with _pidfd(process) as descriptor:
        return descriptor is None or await _ended(env, descriptor, patience_s)


async def _ended(env: Env, descriptor: int, patience_s: float) -> bool:
    with env.clock.move_on_after(patience_s) as scope:
        await trio.lowlevel.wait_readable(descriptor)
    return not scope.cancelled_caught


@contextmanager
def _pidfd(process: Process) -> Iterator[int | None]:
    """Open a pidfd of exactly this process. Yields None if it has ended."""
    try:
        descriptor = os.pidfd_open(process.pid)
    except ProcessLookupError:
        yield None
        return
    try:
        yield descriptor if process.alive else None
    finally:
        os.close(descriptor)


def _signal(descriptor: int, number: signal.Signals) -> None:
    try:
        signal.pidfd_send_signal(descriptor, number)
    except ProcessLookupError:
        return  # it has just ended, which was the purpose


def last_lines(path: str, count: int, max_bytes: int = 8192) -> list[str]:
    """Return the last lines of a log file."""
    try:
        with open(path, "rb") as file:
            file.seek(0, os.SEEK_END)
            file.seek(max(0, file.tell() - max_bytes))
            return file.read().decode(errors="replace").splitlines()[-count:]
    except FileNotFoundError:
        return []
