"""Which kind of time a test's timeout counts."""

import subprocess
import sys

from tests.house import ROOT

TESTS = """
import pytest, threading

def test_stalled():
    threading.Event().wait(1.2)

def test_endless():
    while True:
        pass

@pytest.mark.timeout(0.1)
def test_blocked():
    threading.Event().wait()

@pytest.mark.mount
@pytest.mark.timeout(0.5)
def test_stalled_with_real_processes():
    threading.Event().wait(3)
"""


def test_a_stall_fails_only_a_test_with_real_processes(tmp_path):
    (tmp_path / "test_some.py").write_text(TESTS)
    plugins = ["--disable-plugin-autoload", "-p", "pytest_timeout", "-p", "tests.time_limits"]
    command = [sys.executable, "-m", "pytest", *plugins, "-c", "/dev/null", "--rootdir", tmp_path]
    done = subprocess.run(
        [*command, "-v", "--timeout=1", tmp_path], cwd=ROOT, capture_output=True, text=True
    )
    assert "test_stalled PASSED" in done.stdout
    assert "3 failed, 1 passed" in done.stdout
