"""python -m tests.supervisor [PYTEST ARGUMENTS]: runs pytest, and then removes what it has left.

However pytest ends, none of its processes and mounts stay. Nothing else on the machine is touched:
- This process is a child subreaper. So all that tests start stays its descendant, daemons too.
- The run has its own TMPDIR, with a random name. Its mounts are those with that name in their path.

After Ctrl-C pytest has `GRACE_S` for its report. A second Ctrl-C, SIGTERM, SIGHUP and the end of
the calling script stop the run at once. The temporary files are kept only if tests have failed.
"""

import ctypes
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

from dfs.daemon.mountinfo import Mounted, mount_table
from tests.waiting import pause

RUN_PREFIX = "dfs-test-"  # of the directory that has a run's files and mounts
GRACE_S = 10
PATIENCE_S = 60  # for killed processes to end
TESTS_FAILED = 1  # pytest's exit code
PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36


def main(*arguments: str) -> int:
    signals = {signal.SIGCHLD, signal.SIGINT, signal.SIGALRM, signal.SIGTERM, signal.SIGQUIT}
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # not under `nohup`
        signals.add(signal.SIGHUP)
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, signals)
    _prctl(PR_SET_CHILD_SUBREAPER, 1)
    _prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
    directory = Path(tempfile.mkdtemp(prefix=RUN_PREFIX))
    directory.chmod(0o1777)  # tests act as other users, too
    command = [sys.executable, "-m", "pytest", f"--basetemp={directory}/tmp", *arguments]
    variables = os.environ | {"TMPDIR": str(directory)}
    code = _wait(os.posix_spawn(sys.executable, command, variables, setsigmask=mask), signals)
    if left := _clean_up(directory.name):
        print(f"these processes and mounts could not be removed: {left}", file=sys.stderr)
    elif code == TESTS_FAILED:
        print(f"the tests' files are kept in {directory}", file=sys.stderr)
    else:
        subprocess.run(["rm", "-rf", "--one-file-system", directory], check=False)
    return code


def _prctl(option: int, value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(option, ctypes.c_ulong(value), 0, 0, 0):
        raise OSError(ctypes.get_errno(), "prctl")


def _wait(pytest_pid: int, signals: set[signal.Signals]) -> int:
    """Wait until the run is over, and return its exit code as a shell would."""
    interrupted = 0
    while True:
        received = signal.sigwait(signals)
        if received == signal.SIGCHLD:
            if (code := _reap().get(pytest_pid)) is not None:
                return interrupted or (code if code >= 0 else 128 - code)
        elif received == signal.SIGINT and not interrupted:  # the terminal has told pytest, too
            interrupted = 128 + received
            signal.alarm(GRACE_S)
        else:
            return interrupted or 128 + received


def _reap() -> dict[int, int]:
    """Return the exit codes of the children that have ended, by pid."""
    codes = {}
    with suppress(ChildProcessError):
        while (ended := os.waitpid(-1, os.WNOHANG)) != (0, 0):
            pid, status = ended
            codes[pid] = os.waitstatus_to_exitcode(status)
    return codes


def _clean_up(run_name: str) -> list[int | str]:
    """Return what is left. It takes rounds: a process may start another one before it is killed."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        _reap()
        pids = _descendants()
        mounts = [mount for mount in mount_table() if run_name in mount.mountpoint]
        if not (pids or mounts) or time.monotonic() > deadline:
            return [*pids, *(mount.mountpoint for mount in mounts)]
        for pid in pids:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)
        for mount in reversed(mounts):
            _detach(mount)
        pause(0.05)


def _descendants() -> list[int]:
    children = defaultdict(list)
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):  # it has ended
            _state, parent, *_ = Path("/proc", pid, "stat").read_bytes().rpartition(b")")[2].split()
            children[int(parent)].append(int(pid))
    found = children.pop(os.getpid(), [])
    for pid in found:
        found += children.pop(pid, [])
    return found


def _detach(mount: Mounted) -> None:
    if os.geteuid() != 0:
        command = ["fusermount3", "-u", "-z"]
    else:
        command = ["umount", "--lazy", "--internal-only", "--no-canonicalize"]
        if mount.kind == "fuse.dfs":
            command.append("--force")  # frees a killed process that waits for its own mount
    subprocess.run([*command, mount.mountpoint], capture_output=True, check=False)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
