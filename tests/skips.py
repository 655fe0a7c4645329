"""The reasons for which a test may be skipped in a whole run. Any other skip fails it.

`scripts/test` installs what the tests need. So a test that skips itself usually shows a broken
installation, and its subject would go unchecked. Reasons are regular expressions.
"""

import os
import platform
import re
import subprocess
from pathlib import Path

import pytest

# What no script can install.
OF_THE_MACHINE = (
    "older kernel|kernel is older|this kernel (repeats no requests|has no asynchronous I/O)",
    "the kernel is a package of Debian 12",
    "threads of the kernel cannot be seen",
    "this file system is in memory|not on ext4",
    "queue of events is too long",
    "loop devices|overlay mounts|cgroup2|this root lacks capabilities|network namespaces",
)
SET_UP_BY_HAND = ("needs (fsx|pjdfstest)", "(buildah|debootstrap|busybox) is not installed")
INSTALLED_ONLY_FOR_ALL = (
    "(btrfs-progs|sshd|testparm|vault) is not installed",
    "iproute2",
    "modelled hardware needs the packages",
)
WITHOUT_ROOT = (
    "root",
    "acts as",
    "mounts cannot be changed",
    "fusectl",
    "accounts",
    "its user sees",
)
OUTSIDE_OF_DEBIAN = ("(chromium|nginx|litmus) is not installed",)


def has_history() -> bool:
    """False for a shallow clone and for an exported tree."""
    oldest_format = ["git", "cat-file", "-e", "f1cdf44^{commit}"]
    return not subprocess.run(
        oldest_format, cwd=Path(__file__).parent, capture_output=True
    ).returncode


def allowed_reasons(run: str) -> list[str]:
    reasons = [*OF_THE_MACHINE, *SET_UP_BY_HAND]
    if run != "all":
        reasons += INSTALLED_ONLY_FOR_ALL
        # scripts/setup names the programs that it has tried to install, and could not.
        for program in os.environ.get("DFS_UNAVAILABLE", "").split():
            reasons.append(f"{program} is not installed")
    if os.geteuid() != 0:
        reasons += WITHOUT_ROOT
    if platform.freedesktop_os_release()["ID"] != "debian":
        reasons += OUTSIDE_OF_DEBIAN
    if not os.environ.get("DFS_PINS", "").endswith("packaging/constraints.txt"):
        reasons.append("only scripts/test installs them")
    if not has_history():
        reasons.append("history|needs a git checkout")
    return reasons


class ListedSkips:
    """A plugin that turns the other skips into failures."""

    def __init__(self, run: str) -> None:
        self._allowed = re.compile("|".join(allowed_reasons(run)))

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self):
        return self._judged((yield))

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(self):
        return self._judged((yield))

    def _judged(self, report):
        if report.skipped and not hasattr(report, "wasxfail"):
            _, _, reason = report.longrepr
            if not self._allowed.search(reason):
                report.outcome = "failed"
                report.longrepr = f"{reason}. Provide that, or list the reason in tests/skips.py."
        return report
