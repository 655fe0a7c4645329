"""However a run of tests ends, its servers and mounts are gone, and those of others stay."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.fuse.processes import is_mounted, mount_process
from tests.house import ROOT
from tests.packaging.isolation import isolated

pytestmark = [pytest.mark.mount, pytest.mark.timeout(300)]

# Its mount is a daemon without a parent, and stopped, so that it cannot unmount by itself.
SAMPLE = """
import os, signal, subprocess, sys

def test_without_teardown(tmp_path):
    script = 'echo $$; exec "$0" -m tests.fuse.memory_mount "$1"'
    command = ["setsid", "--fork", "sh", "-c", script, sys.executable, tmp_path]
    daemon = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    pid = int(daemon.stdout.readline())
    assert daemon.stdout.readline()
    os.kill(pid, signal.SIGSTOP)
    print(os.getpid(), pid, tmp_path, flush=True)
    sys.stdin.read()
"""


@pytest.fixture(scope="module")
def bystander(tmp_path_factory):
    base = tmp_path_factory.mktemp("supervised")
    with mount_process(base / "mount", base / "log"):
        yield base / "mount"


@pytest.mark.long_except("pytest is killed", "the script is terminated")
@pytest.mark.parametrize(
    ("victim", "sent", "exit_code"),
    [
        ("group", signal.SIGINT, 130),
        ("script", signal.SIGTERM, -signal.SIGTERM),
        ("pytest", signal.SIGKILL, 137),
    ],
    ids=["Ctrl-C", "the script is terminated", "pytest is killed"],
)
def test_a_run_leaves_nothing_behind(victim, sent, exit_code, bystander, tmp_path):
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    script = 'trap : INT; "$0" -m tests.supervisor -qs test_sample.py; exit $?'
    variables = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT)}
    variables |= {"TMPDIR": str(bystander.parent), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    with subprocess.Popen(
        ["sh", "-c", script, sys.executable],
        cwd=tmp_path,
        env=variables,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as run:
        pytest_pid, daemon_pid, mountpoint = run.stdout.readline().split()
        assert is_mounted(mountpoint)
        os.kill({"group": -run.pid, "script": run.pid, "pytest": int(pytest_pid)}[victim], sent)
        run.stdout.read()  # until the supervisor has ended
    assert run.returncode == exit_code
    assert not is_mounted(mountpoint)
    assert not [pid for pid in (pytest_pid, daemon_pid) if Path("/proc", pid).exists()]
    assert sorted(os.listdir(bystander.parent)) == ["log", "mount"]
    assert is_mounted(bystander)
    (bystander / victim).write_text("still served")


@pytest.mark.long(needs="mount and network namespaces")
def test_a_tests_own_namespace_keeps_no_mount_of_another_test(bystander):
    command = isolated("cat", "/proc/self/mountinfo")
    inside = subprocess.check_output(command, cwd=ROOT, text=True)
    assert " /proc " in inside
    assert str(bystander) not in inside
    assert is_mounted(bystander)
