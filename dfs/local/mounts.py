"""Checks, syncs and unmounts the mounts of a local cluster.

If a mount's process was killed, the mount stays in the kernel's table and answers every call with
ENOTCONN. If the process hangs, calls never return. So this process never accesses a mount point.
Child processes do, with a time limit.
"""

import errno
import os
import subprocess
import sys

import trio

from dfs.daemon.mountinfo import mounted_at as mounted_at
from dfs.errors import Code, Failure
from dfs.runtime import Env

KILLED_S = 5.0  # a killed child leaves its mount within two seconds
_PRINT_UNWRITTEN = """
import json, os, sys
sys.stderr.write(json.loads(os.getxattr(sys.argv[1], "system.dfs.mount"))["unwritten"])
"""


async def answers(env: Env, directory: str, patience_s: float) -> bool:
    """Whether the file system at the directory answers statfs within that time."""
    return await _run(env, ["stat", "-f", "--", directory], patience_s) == (0, "")


async def sync(env: Env, directory: str, patience_s: float) -> str:
    """Make all data written there durable. Returns "", or a sentence about what is not durable."""
    ended = await _run(env, [sys.executable, "-m", "dfs.cli.main", "sync", directory], patience_s)
    if ended is None:
        return f"{directory}: not everything is durable after {patience_s:.0f} s"
    exit_code, stderr = ended
    return stderr.strip().removeprefix("dfs: ") if exit_code else ""


async def unwritten(env: Env, directory: str, patience_s: float) -> str:
    """Return a sentence about what the mount would lose now, or "". It needs no master."""
    ended = await _run(env, [sys.executable, "-c", _PRINT_UNWRITTEN, directory], patience_s)
    if ended is None or ended[0]:
        return f"{directory}: no master runs, so what was not written out is lost"
    return f"{directory}: no master runs, so this is lost: {ended[1]}" if ended[1] else ""


async def unmount(env: Env, directory: str, patience_s: float, *, lazy: bool = False) -> None:
    """Unmount the directory.

    `lazy` works for mounts that are in use or dead, too. Raises Failure.
    """
    flags = ["-u", "-z"] if lazy else ["-u"]
    ended = await _run(env, ["fusermount3", *flags, "--", directory], patience_s)
    refusal = ended[1].strip() if ended else ""
    is_busy = not refusal or os.strerror(errno.EBUSY) in refusal
    if not is_busy and os.geteuid() == 0 and mounted_at(directory) is not None:
        # AppArmor may confine fusermount3 to a few directories. Root does not need it.
        await _run(env, ["umount", "-ci", *["-l"] * lazy, "--", directory], patience_s)
    if mounted_at(directory) is None:
        return
    if is_busy:
        text = f"{directory} is in use and stays mounted; close what uses it, or give --force"
    else:
        text = f"{directory} stays mounted ({refusal.splitlines()[-1]}); run `umount` on it as root"
    raise Failure(Code.UNAVAILABLE, text)


async def _run(env: Env, command: list[str], patience_s: float) -> tuple[int, str] | None:
    """Run a command. Returns its exit code and its stderr, or None if it takes too long.

    Then it is killed, but not waited for long: a process that waits for a hung mount ends only with
    that mount.
    """
    process = await trio.lowlevel.open_process(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        cwd="/",
    )
    assert process.stderr is not None
    try:
        with env.clock.move_on_after(patience_s):
            stderr = b"".join([some async for some in process.stderr])
            return await process.wait(), stderr.decode(errors="replace")
        process.kill()
        with env.clock.move_on_after(KILLED_S):  # otherwise it could keep a working mount busy
            await process.wait()
        return None
    finally:
        if process.returncode is None:
            process.kill()
        await process.stderr.aclose()


def prepare_directory(directory: str) -> None:
    """Create the directory for a mount. Raises Failure(CONFIG) if it is not empty."""
    try:
        os.makedirs(directory, exist_ok=True)
        names = os.listdir(directory)
    except OSError as error:
        raise Failure(Code.CONFIG, f"cannot mount at {directory}: {error.strerror}") from None
    if names:
        text = f"cannot mount at {directory}: it is not empty, and what it holds would be hidden"
        raise Failure(Code.CONFIG, text)
