"""A seed always gives the same run, whatever ran before and whatever Python's hash seed is."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.conftest import ExpectedLogs
from tests.marks import always
from tests.simulation.profiles import PROFILES
from tests.simulation.runner import Job, run_here
from tests.support.daily_profiles import DUE

SECONDS = 5.0
SEED = 1


@pytest.mark.parametrize("profile", always(sorted(PROFILES), *DUE))
def test_a_seed_is_replayed_exactly(profile: str, expected_logs: ExpectedLogs) -> None:
    """Here, where others ran before, and in a process of its own that hashes in its own way."""
    expected_logs("")
    run_here(Job(profile, SEED + 1, 1.0))
    here = run_here(Job(profile, SEED, SECONDS))
    command = [sys.executable, "-m", "tests.simulation.simulate", "--seed", str(SEED)]
    command += ["--profile", profile, "--seconds", str(SECONDS), "--no-shrink"]
    hashing = {**os.environ, "PYTHONHASHSEED": "1"}
    done = subprocess.run(command, env=hashing, capture_output=True, text=True, check=False)
    printed = done.stdout.splitlines()
    assert printed[0] == here.line
    reached = ", ".join(f"{name} {here.reach[name]}" for name in sorted(here.reach))
    assert f"reached: {reached}" in printed
