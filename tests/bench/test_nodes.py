"""What `scripts/bench/nodes.py` accepts, counts and marks. A local directory is all its mounts."""

import importlib
import json
import os
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from tests.house import ROOT

PROGRAM = ROOT / "scripts/bench/nodes.py"
sys.path.append(str(PROGRAM.parent))  # its modules find each other as those of a program do
nodes = importlib.import_module("nodes")
node = importlib.import_module("sharing.node")
mpi = importlib.import_module("sharing.mpi")
report = importlib.import_module("sharing.report")
turns = importlib.import_module("sharing.turns")
System = importlib.import_module("systems").System
WORKLOADS = importlib.import_module("sharing").WORKLOADS
BRIEF = node.Settings(nodes=2, seconds=0.01, mpi_writes=3)


class LocalClusters:
    """Like the real ones, they lose their files when they are renewed."""

    caches_s = 0

    def __init__(self, work: Path, *names: str, full: bool = False) -> None:
        self.systems = {name: System(work / name, work / name) for name in names}
        self.is_full, self.renewals = lambda: full, 0

    def renew(self) -> None:
        self.renewals += 1
        for system in self.systems.values():
            shutil.rmtree(system.first, ignore_errors=True)
            system.first.mkdir()

    def settle(self) -> None:
        pass


def compared(clusters: LocalClusters, *words: str) -> int:
    brief = ["--with", ",".join(clusters.systems), "--nodes=2", "--seconds=0.01", "--runs=2"]
    return nodes.compare(nodes.options([*brief, *words]), clusters)


def damage(folder: Path) -> None:
    """One bit of each file. Where none should be left, one is."""
    files = [path for path in folder.rglob("*") if path.is_file() and path.stat().st_size]
    for path in files:
        with open(path, "r+b") as file:
            os.pwrite(file.fileno(), bytes([file.read(1)[0] ^ 1]), 0)
    if not files:
        (folder / "left").touch()


def refused(*words: str, **options) -> str:
    """The one line with which the program ends."""
    command = [sys.executable, PROGRAM, *words]
    ended = subprocess.run(command, capture_output=True, text=True, **options)
    assert (ended.returncode, ended.stdout) == (2, "")
    (line,) = ended.stderr.splitlines()
    return line


@pytest.mark.long_except(
    "own_files",
    "records_in_step",
    "appends",
    "one_directory",
    "queue",
    "counter",
    "followed_writer",
    "tree_changed",
)
@pytest.mark.parametrize(
    "name", [name for name, one in WORKLOADS.items() if isinstance(one, node.Forked)]
)
def test_a_result_is_right_until_it_is_damaged(tmp_path: Path, name: str) -> None:
    workload = WORKLOADS[name]
    if hasattr(workload, "idle_s"):
        workload = replace(workload, idle_s=0)
    outcome = workload.run([tmp_path, tmp_path], BRIEF)
    assert outcome.rate > 0
    assert len(set(outcome.counts)) == 1 or "in_step" not in name
    assert workload.is_right(tmp_path, outcome.counts)
    assert not workload.is_right(tmp_path, [count + 1 for count in outcome.counts])
    damage(tmp_path)
    assert not workload.is_right(tmp_path, outcome.counts)


def test_a_wrong_result_is_marked(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Only the first run of one system is damaged, when the next run is about to begin."""
    clusters, file = LocalClusters(tmp_path, "ours", "theirs"), tmp_path / "figures.json"

    def damage_the_only_run() -> None:
        if len(folders := list((tmp_path / "theirs").iterdir())) == 1:
            (folders[0] / "counter").write_text("0")

    assert compared(clusters, "--only=counter") == 0
    assert "wrong" not in capsys.readouterr().out
    clusters.settle = damage_the_only_run
    assert compared(clusters, "--only=counter", f"--json={file}") == 1
    _, ours, _, theirs, *_ = capsys.readouterr().out.splitlines()[2].split(" | ")
    assert ("wrong" in ours, "wrong" in theirs) == (False, True)
    found = json.loads(file.read_text())["workloads"]["counter"]
    assert (found["ours"]["right"], found["theirs"]["right"]) == (True, False)


def test_a_node_that_fails_ends_its_run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The first node would wait for it for ever."""
    clusters = LocalClusters(tmp_path, "ours")
    clusters.systems["ours"] = System(tmp_path / "ours", tmp_path / "missing")
    assert compared(clusters, "--only=records") == 1
    printed = capsys.readouterr()
    assert printed.out.endswith("| records, MiB/s | – **wrong** | – |\n")
    assert "node 1 has failed" in printed.err


@pytest.mark.parametrize(("full", "renewals"), [(False, 1), (True, 2)])
def test_full_clusters_are_checked_and_replaced(tmp_path: Path, full: bool, renewals: int) -> None:
    clusters = LocalClusters(tmp_path, "ours", full=full)
    assert compared(clusters, "--only=appends") == 0
    assert clusters.renewals == renewals


def test_systems_are_compared_run_by_run() -> None:
    def runs(*rates: float) -> list:
        return [turns.Run("", Path(), node.Outcome(one, 2 * one, []), 0, True) for one in rates]

    row = {"ours": runs(1, 8, 30), "theirs": runs(2, 2, 10)}
    assert report.line("queue", row) == "| queue | 8 | 60 | 2 | 20 | 3 (0.5 to 4) |"


@pytest.mark.parametrize(
    ("word", "why"),
    [
        ("--with=dsf", "dsf is none of"),
        ("--only=records,tree", "no workload is called 'tree'"),
        ("--nodes=17", "--nodes must be"),
        ("--seconds=nan", "--seconds must be"),
        ("--runs=0", "--runs must be"),
        ("--mpi-writes=0", "--mpi-writes must be"),
    ],
)
def test_a_wrong_option_is_refused(word: str, why: str) -> None:
    assert refused("--with=dfs", "--only=queue", word).startswith(f"nodes.py: {why}")


def test_without_mpi_its_packages_are_named(tmp_path: Path) -> None:
    line = refused("--with=dfs", env=os.environ | {"PATH": str(tmp_path)})
    assert "install the packages openmpi-bin libopenmpi-dev libhdf5-openmpi-dev" in line


def test_ranks_run_on_their_own_mounts_and_on_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """In place of MPI, each mount takes a second, and the file from one mount lacks a record."""

    def launch(ranks: int, program: None, writes: int, *paths: Path) -> str:
        mounts = len(set(paths))
        paths[0].write_bytes(mpi.records(ranks * writes - (mounts == 1)))
        return f"{mounts} 0.5"

    monkeypatch.setattr(mpi, "launch", launch)
    monkeypatch.setattr(mpi.Program, "built", lambda _: None)
    clusters = LocalClusters(tmp_path, "ours")
    (tmp_path / "second").symlink_to("ours")
    clusters.systems["ours"] = System(tmp_path / "ours", tmp_path / "second")
    assert compared(clusters, "--only=mpi_independent", "--mpi-writes=10") == 1
    assert capsys.readouterr().out.splitlines()[2:] == [
        "| mpi_independent, MiB/s | 0.448 | 500 |",
        "| mpi_independent on one mount, MiB/s | 0.897 **wrong** | 500 |",
        "| mpi_independent, times as long as on one mount | 2 |  |",
    ]


@pytest.mark.long(needs="Open MPI")
@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("ip"), reason="needs root and iproute2")
@pytest.mark.skipif(not shutil.which(mpi.H5PCC), reason=f"{mpi.H5PCC} is not installed")
@pytest.mark.parametrize("name", ["mpi_independent", "mpi_collective", "mpi_hdf5"])
def test_the_file_of_an_mpi_program_is_right_until_it_is_damaged(tmp_path: Path, name: str) -> None:
    workload = WORKLOADS[name]
    outcome = workload.run([tmp_path, tmp_path], BRIEF)
    assert workload.is_right(tmp_path, outcome.counts)
    with open(tmp_path / "file", "r+b") as file:
        os.pwrite(file.fileno(), bytes(8), 2 * node.RECORD_BYTES)
    assert not workload.is_right(tmp_path, outcome.counts)
    with pytest.raises(node.Failed, match="has ended with status"):
        workload.run([tmp_path, tmp_path / "missing"], BRIEF)


@pytest.mark.long(needs="iproute2")
@pytest.mark.mount
@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("ip"), reason="needs root and iproute2")
def test_a_run_between_hosts_leaves_nothing(tmp_path: Path) -> None:
    words = ["--with=dfs", "--nodes=3", "--seconds=0.1", "--runs=1", "--only=records,queue"]
    command = [sys.executable, PROGRAM, *words, f"--work={tmp_path}"]
    assert len(subprocess.check_output(command, text=True).splitlines()) == 4
    assert not list(tmp_path.iterdir())
    assert str(tmp_path) not in subprocess.check_output(["ps", "axww"], text=True)
