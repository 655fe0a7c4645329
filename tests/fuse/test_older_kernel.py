"""A few tests of the mount under Debian 12's Linux 6.1. `scripts/kernel` runs the others."""

import os
import platform
import subprocess
from pathlib import Path

import pytest

from fuse.kernel import DROPS_WRITTEN_PAGES, is_at_least

ROOT = Path(__file__).parents[2]
TESTS = "tests/fuse/test_mounted_pages.py"


def is_debian_12() -> bool:
    try:
        return platform.freedesktop_os_release().get("VERSION_CODENAME") == "bookworm"
    except OSError:
        return False


pytestmark = [
    pytest.mark.long(covered_by="test_pages.py"),
    pytest.mark.mount,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not is_at_least(DROPS_WRITTEN_PAGES), reason="this is an older kernel"),
    pytest.mark.skipif(os.geteuid() != 0, reason="the guest's files are those that its user sees"),
    pytest.mark.skipif(not is_debian_12(), reason="the kernel is a package of Debian 12"),
]


def test_writes_and_mappings_agree_on_an_older_kernel() -> None:
    command = [str(ROOT / "scripts/kernel"), "--limit", "8", TESTS, "-q", "-k", "at_once"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
