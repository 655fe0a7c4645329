"""Fixed seeds, the budget for fresh ones, and the recorded seeds of mutants."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests import mutant_seeds

SAMPLE = """
import pytest

runs = []

@pytest.mark.seeds(1)
@pytest.mark.parametrize("kind", ["a b", "c"])
def test_seeded(kind, seed, tmp_path):
    (tmp_path / "new").mkdir()
    runs.append((kind, seed))
    assert len(runs) < 4, f"{len(dict(runs))} kinds, last {runs[-1]}"

@pytest.mark.seeds(1)
def test_skipped(seed):
    pytest.skip()

def test_plain():
    pass
"""


def run_pytest(directory: Path, *arguments: str) -> str:
    plugins = ["-p", "tests.seeds", "-p", "xdist.plugin", "-p", "pytest_timeout"]
    variables = {
        "PATH": os.environ["PATH"],
        "PYTHONPATH": str(Path(__file__).parents[1]),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }
    command = [sys.executable, "-m", "pytest", *plugins, f"--basetemp={directory}/tmp", *arguments]
    return subprocess.run(
        command, cwd=directory, env=variables, capture_output=True, text=True, check=False
    ).stdout


def test_fresh_seeds_run_until_a_failure_which_can_be_repeated(tmp_path: Path) -> None:
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    output = run_pytest(tmp_path, "-n", "1", "--seed-minutes", "60")
    assert "1 failed, 3 passed, 1 skipped" in output
    kind, seed = re.search(r"2 kinds, last \('(.*)', (\d+)\)", output).groups()
    assert f"4 from {int(seed) - 3} " in output
    arguments = shlex.split(re.search("To repeat a failure: scripts/test (.*)", output)[1])
    assert f"test_seeded[{kind}-{seed}] PASSED" in run_pytest(tmp_path, "-v", *arguments)


FAULTY = """
import pathlib, pytest

@pytest.mark.seeds(1)
@pytest.mark.parametrize("kind", range(50))
def test_seeded(kind, seed):
    with open("runs", "a") as file:
        print(kind, seed, file=file)
    assert pathlib.Path("fixed").exists()
"""


def test_a_failed_seed_is_repeated_until_it_passes(tmp_path: Path) -> None:
    (tmp_path / "test_sample.py").write_text(FAULTY)
    options = ["--seed-minutes=0", "--failed-seeds=kept.json"]
    assert " 1 failed" in run_pytest(tmp_path, "-n", "1", *options)
    assert " 1 failed" in run_pytest(tmp_path, *options)
    (tmp_path / "fixed").touch()
    assert " 1 passed" in run_pytest(tmp_path, *options)
    first, *repeated = (tmp_path / "runs").read_text().splitlines()
    assert repeated == [first, first]
    assert (tmp_path / "kept.json").read_text() == "{}"


def test_without_time_each_seeded_test_runs_once(tmp_path: Path) -> None:
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    assert " 1 passed, 1 skipped" in run_pytest(tmp_path, "--seed-minutes", "0")


def test_a_mutants_recorded_seed_comes_first_and_is_renewed(request, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(mutant_seeds, "RECORDS", tmp_path / "records")
    monkeypatch.setattr(request.config.option, "record_seeds", True)
    mutant_seeds.RECORDS.write_text("{}")

    def tried_if_found_by(finder: int) -> list[int]:
        def run(seed: int) -> str:
            tried.append(seed)
            return "lost" if seed == finder else "another rule"

        tried: list[int] = []
        mutant_seeds.find_mutant(request, run, range(4), found_by="lost")
        return tried

    assert tried_if_found_by(2) == [0, 1, 2]
    assert tried_if_found_by(2) == [2]
    assert tried_if_found_by(1) == [2, 0, 1]
    assert tried_if_found_by(1) == [1]
    with pytest.raises(pytest.fail.Exception, match="not found"):
        tried_if_found_by(4)
