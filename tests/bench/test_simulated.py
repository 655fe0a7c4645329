"""The benchmarks that reach into a simulated master still run, at their smallest size."""

import subprocess
import sys
from pathlib import Path

import pytest

BENCH = Path(__file__).parents[2] / "scripts/bench"


@pytest.mark.parametrize(
    "command",
    [("servers.py", "--servers=20"), ("failover.py", "--replicas=100", "--runs=1")],
    ids=lambda command: command[0],
)
def test_a_benchmark_prints_its_table(command):
    script, *options = command
    printed = subprocess.check_output([sys.executable, BENCH / script, *options], text=True)
    last_cell = printed.splitlines()[-1].split("|")[-2]
    assert float(last_cell.strip(" %")) >= 0
