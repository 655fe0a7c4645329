"""Runs a command as process 1 of new namespaces, without the mounts of other tests.

A new mount namespace begins with a copy of all mounts. A copy would keep another test's file system
alive after its `umount`, and that test would wait in vain for the end of its mount process.
"""

import os
import subprocess
import sys

from dfs.daemon.mountinfo import mount_table
from tests.supervisor import RUN_PREFIX


def isolated(*command: object) -> list[str]:
    """Return the words that do so, from the top of the repository."""
    unshare = "unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"
    return [*unshare, sys.executable, "-m", __name__, *map(str, command)]


def main(*command: str) -> None:
    assert os.getpid() == 1, "this would unmount the originals"
    detach = "umount", "--lazy", "--internal-only", "--no-canonicalize"
    for mount in reversed(list(mount_table())):
        if f"/{RUN_PREFIX}" in mount.mountpoint:
            subprocess.run([*detach, mount.mountpoint], capture_output=True, check=False)
    # Python ignores some signals, and the command would inherit that.
    os.execvp("env", ["env", "--default-signal=PIPE,XFSZ", *command])


if __name__ == "__main__":
    main(*sys.argv[1:])
