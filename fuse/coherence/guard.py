"""Aborts a mount's FUSE connection when its process dies, so that SIGKILL always ends it.

A thread whose notice waits in the kernel cannot be killed, and keeps /dev/fuse open. The request
that it waits for would never be answered, so the process and the mount's programs would hang for
ever. Therefore a small second process waits for the death of the mount's main thread. It then
aborts the connection. If it lacks the permission, it fails the remaining requests instead.
Resumable mounts need no guard, since their next process answers the request.
"""

import ctypes
import logging
import os
import subprocess
import sys
from pathlib import Path

log = logging.getLogger(__name__)

CONNECTIONS = "/sys/fs/fuse/connections"
FSOPEN, FSCONFIG, FSMOUNT = 430, 431, 432  # the same on all architectures
CLOSE_ON_EXEC, CREATE = 1, 6  # FSOPEN_CLOEXEC and FSMOUNT_CLOEXEC; FSCONFIG_CMD_CREATE
PROGRAM = str(Path(__file__).with_name("guard_program.py"))


class Guard:
    """The guard of one mount. It is started with the first notice, since many mounts send none."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        self._is_tried = False

    def start(self, mountpoint: str, device: str, descriptor: int | None) -> None:
        """Start it, unless that has been tried. Call it in the thread of the event loop.

        `descriptor` is that of /dev/fuse.
        """
        if self._is_tried or not device:
            return
        self._is_tried = True
        try:
            with open(_open_connection(device, descriptor), "wb") as connection:
                self._process = subprocess.Popen(
                    [sys.executable, "-I", "-S", PROGRAM, str(os.getpid()), mountpoint],
                    stdin=subprocess.DEVNULL,
                    stdout=connection,
                    stderr=subprocess.DEVNULL,
                    cwd="/",
                    start_new_session=True,
                )
        except OSError as error:
            log.info("if this mount is killed, it may need `umount -f` (%s)", error)

    def stop(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()


def _open_connection(device: str, descriptor: int | None) -> int:
    try:
        return _open_abort(device.partition(":")[2])
    except OSError:
        if descriptor is None:
            raise
        return os.dup(descriptor)


def _open_abort(connection: str) -> int:
    """Open the connection's `abort` file. Root mounts fusectl if necessary. Raises OSError."""
    try:
        return os.open(f"{CONNECTIONS}/{connection}/abort", os.O_WRONLY)
    except FileNotFoundError:
        if os.geteuid() != 0:
            raise
    context = _call(FSOPEN, b"fusectl", CLOSE_ON_EXEC)
    try:
        _call(FSCONFIG, context, CREATE, None, None, 0)
        directory = _call(FSMOUNT, context, CLOSE_ON_EXEC, 0)
    finally:
        os.close(context)
    try:
        return os.open(f"{connection}/abort", os.O_WRONLY, dir_fd=directory)
    finally:
        os.close(directory)


def _call(number: int, *arguments: object) -> int:
    result: int = ctypes.CDLL(None, use_errno=True).syscall(number, *arguments)
    if result < 0:
        raise OSError(ctypes.get_errno(), "cannot mount fusectl")
    return result
