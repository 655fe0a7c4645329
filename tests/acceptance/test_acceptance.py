"""The steps of scripts/acceptance, in its quick form.

What programs do runs beside other tests; what happens when processes die measures stalls.
"""

import json
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent.parent.parent
SCRIPT = f"{ROOT}/scripts/acceptance"
WITH_FORKS = f"""
import runpy
from tests.support import fork_server
fork_server.install()
runpy.run_path({SCRIPT!r}, run_name="__main__")
"""
PROGRAMS = ("up", "cp", "big", "rsync", "tar", "git", "sqlite", "save")

pytestmark = [pytest.mark.mount, pytest.mark.timeout(900)]

Results = dict[str, dict[str, object]]  # the step's name -> how it went


def carry_out(report: Path, steps: tuple[str, ...]) -> Results:
    # A forked `up` could come before the processes that `power` has killed have ended.
    script = [SCRIPT] if "power" in steps else ["-c", WITH_FORKS]
    command = [sys.executable, *script, "--quick", "--json", str(report)]
    done = subprocess.run(
        [*command, "--only", ",".join(steps)], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert report.exists(), done.stdout + done.stderr
    return {result["step"]: result for result in json.loads(report.read_text())}


@pytest.fixture(scope="module")
def with_programs(tmp_path_factory: pytest.TempPathFactory) -> Results:
    return carry_out(tmp_path_factory.mktemp("programs") / "report.json", PROGRAMS)


@pytest.mark.parametrize("step", PROGRAMS)
def test_programs_work(step: str, with_programs: Results) -> None:
    assert step in with_programs, "not reached"
    assert with_programs[step]["ok"], with_programs[step]["note"]


@pytest.mark.alone
@pytest.mark.parametrize(
    "steps",
    [("failover",), pytest.param(("pip", "failover", "power", "down"), marks=pytest.mark.long)],
    ids="-".join,
)
def test_they_go_on_when_processes_die(steps: tuple[str, ...], tmp_path: Path) -> None:
    results = carry_out(tmp_path / "report.json", steps)
    for step in ("up", *steps):
        assert results[step]["ok"], results[step]["note"]
