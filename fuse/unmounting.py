"""`dfs umount`, `dfs sync`, and the helper that umount(8) runs.

The kernel does not notify a FUSE file system about umount(2) until it is over. So these commands
have the mount make everything durable first, then unmount it, and then wait until its process has
ended. A process that cannot be seen from here (from within another container) is neither waited for
nor signalled.
"""

import errno
import math
import os
import signal
import subprocess
import sys
from contextlib import suppress
from threading import Thread, Timer
from typing import NoReturn

import click

from dfs.daemon.mountinfo import Mounted
from dfs.errors import Failure
from fuse.callers import processes
from fuse.lifecycle import mountpoints

EXIT_FAILED = 1
EXIT_UMOUNT_FAILED = 32  # of umount(8)
FORCED_TIMES = 20  # for so many seconds the process is signalled again and again to end at once
SILENT_S = 5.0  # seconds that a command waits without printing anything
HELPER_WAIT_S = 75.0  # for the process to end: more than `mount.sync_timeout_s`


@click.command()
@click.argument("directory", metavar="DIR")
@click.option("--lazy", is_flag=True, help="Hide it now, end it when nothing uses it any more.")
@click.option("--force", is_flag=True, help="End it at once. Data that is not written out is lost.")
def umount(directory: str, lazy: bool, force: bool) -> None:
    """Unmount DIR, and wait until everything is flushed and its process has ended.

    If servers are away, this waits until they are back. If you interrupt it, DIR stays mounted.
    """
    mounted = dfs_at(directory)
    _step_out_of(mounted.mountpoint)
    try:
        if force:
            _end_at_once(mounted)
        else:
            _unmount(mounted, lazy=lazy)
    except Failure as failure:
        if failure.errno == errno.EBUSY:
            fail(f"{directory} is in use{_by_whom(mounted.mountpoint)}; --lazy does not wait")
        fail(failure.message)


def _end_at_once(mounted: Mounted) -> None:
    """Abort the mount, and signal its process not to write what it still has."""
    import dfs.runtime  # noqa: F401  (adds `signal.pidfd_send_signal`)
    from dfs.daemon.process import AGAIN_S

    about = _describe_quickly(mounted.mountpoint)
    process = processes.watch(about) if about else None
    mountpoints.abort(mounted)
    if about is None:
        return
    unwritten = about.get("unwritten")
    if process is None:
        if unwritten:
            text = "its process cannot be seen from here, and still tries for a while to write"
            click.echo(f"dfs: {mounted.mountpoint}: {text}: {unwritten}", err=True)
        return
    with suppress(ProcessLookupError):
        for _ in range(FORCED_TIMES):
            if unwritten:  # the second signal ends the process, if it sees both
                signal.pidfd_send_signal(process, signal.SIGTERM)
            if processes.wait_for_exit(process, 2 * AGAIN_S):
                break
        else:
            click.echo(f"dfs: its process {about['pid']} has not ended yet", err=True)
    if unwritten:
        click.echo(f"dfs: {mounted.mountpoint}: lost: {unwritten}", err=True)


def _describe_quickly(mountpoint: str) -> dict[str, str | int] | None:
    """The mount's description of itself; None if it does not answer in time."""
    found: list[dict[str, str | int] | None] = []

    def ask() -> None:
        with suppress(OSError):
            found.append(mountpoints.describe(mountpoint))

    asking = Thread(target=ask, daemon=True)
    asking.start()
    asking.join(SILENT_S)
    return found[0] if found else None


def _step_out_of(mountpoint: str) -> None:
    """Leave the mount's directories, or this process itself would keep the mount busy."""
    try:
        is_inside = os.path.commonpath((os.getcwd(), mountpoint)) == mountpoint
    except OSError:  # the directory was removed, or its mount is dead
        is_inside = True
    if is_inside:
        os.chdir("/")


def _by_whom(mountpoint: str) -> str:
    users = mountpoints.users_of(mountpoint)
    return " by " + ", ".join(f"{name} ({pid})" for pid, name in users) if users else ""


@click.command()
@click.argument("directory", metavar="DIR")
def sync(directory: str) -> None:
    """Make everything durable that was written through the mount that DIR is on.

    sync(1) does not do this: the kernel does not notify the mount about it.
    """
    path = mountpoints.resolved(directory)
    if mountpoints.mounted_at(path) is None and not os.path.exists(path):
        fail(f"{directory}: no such file or directory")
    while mountpoints.mounted_at(path) is None and path != "/":
        path = os.path.dirname(path)
    lost = _sync(dfs_at(path, directory).mountpoint)
    if lost is not None:
        fail(f"{directory}: {lost}")


def dfs_at(directory: str, typed: str | None = None) -> Mounted:
    mounted = mountpoints.mounted_at(mountpoints.resolved(directory))
    if mounted is None or mounted.kind != mountpoints.FILE_SYSTEM_TYPE:
        fail(f"{typed or directory}: no dfs is mounted here")
    return mounted


def _unmount(mounted: Mounted, *, lazy: bool) -> None:
    mountpoint = mounted.mountpoint
    about = mountpoints.describe(mountpoint)
    process = processes.watch(about) if about else None
    lost = None if about is None or lazy else _sync(mountpoint)
    mountpoints.unmount(mountpoint, lazy=lazy or about is None)
    if process is not None and not lazy:
        _wait_for_end(process, mounted)
    if lost is not None:
        fail(f"{mountpoint}: unmounted, but {lost}")


def _wait_for_end(process: int, mounted: Mounted) -> None:
    """Wait for the mount's process. If that takes a while, print why."""
    if processes.wait_for_exit(process, SILENT_S):
        return
    holders = mountpoints.kept_by(mounted.device)
    names = ", ".join(f"{name} ({pid})" for pid, name in holders)
    why = f": other mount namespaces still have it, those of {names}" if holders else ""
    text = f"{mounted.mountpoint} is unmounted here; waiting for its process to end{why}"
    click.echo(f"dfs: {text}. It can be interrupted", err=True)
    processes.wait_for_exit(process, math.inf)


def _sync(mountpoint: str) -> str | None:
    """Make everything durable. Returns a message for the user if that fails, else None.

    The mount does this again when it ends, but can report no errors then.
    """
    text = (
        f"dfs: waiting for the cluster to take what was written at {mountpoint}; see `dfs status`."
        " It can be interrupted"
    )
    timer = Timer(SILENT_S, click.echo, (text,), {"err": True})
    timer.start()
    # Python's own handler would run only after the call that it is meant to interrupt.
    before = signal.signal(signal.SIGINT, signal.SIG_DFL)
    try:
        mountpoints.sync_all(mountpoint)
    except OSError as error:
        return f"not everything is durable: {error.strerror}; see the mount's log"
    finally:
        signal.signal(signal.SIGINT, before)
        timer.cancel()
    return None


def helper() -> NoReturn:
    """umount.fuse.dfs DIR [-flnrv] [-N NAMESPACE] [-t TYPE]: umount(8) runs this.

    umount(8) itself still does the unmounting, so its options, messages and permissions apply.
    """
    arguments = sys.argv[1:]
    if not arguments or arguments[0].startswith("-"):
        fail("umount(8) runs this program: use `umount DIR`", 2)
    plain = ["umount", "--internal-only", "--no-canonicalize", *arguments]
    mounted = mountpoints.mounted_at(arguments[0])
    if mounted is None or not {"-f", "-l", "-N"}.isdisjoint(arguments[1:]):
        os.execvp(plain[0], plain)
    about = _describe_quickly(mounted.mountpoint)
    process = processes.watch(about) if about else None
    lost = _sync(mounted.mountpoint) if about else None
    code = subprocess.run(plain, check=False).returncode
    if process is not None and not code and not mountpoints.is_anywhere(mounted.device):
        processes.wait_for_exit(process, HELPER_WAIT_S)
    if lost is not None:
        fail(f"{mounted.mountpoint}: {lost}", EXIT_UMOUNT_FAILED)
    sys.exit(code)


def fail(text: str, code: int = EXIT_FAILED) -> NoReturn:
    click.echo(f"dfs: {text}", err=True)
    sys.exit(code)
