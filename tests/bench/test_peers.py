"""What `scripts/bench/peers.py` accepts, chooses and marks. Nothing is timed."""

import importlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.house import ROOT

BENCH = "scripts/bench"
sys.path.append(str(ROOT / BENCH))  # its modules find each other as those of a program do
builds = importlib.import_module("builds")
table = importlib.import_module("table")
place = importlib.import_module("workloads.place")
processes = importlib.import_module("processes")
processor_time = importlib.import_module("processor_time")
lines = importlib.import_module("workloads.lines")
WORKLOADS = importlib.import_module("workloads").WORKLOADS
SMALLEST = place.Sizes(
    mib=1,
    files=2,
    large_directory=1,
    operations=1,
    blocks=1,
    commits=1,
    turns=1,
    folders=("docs",),
    aged_mib=1,
    aged_reads=1,
    pictures=2,
    library_folder="json",
    image_mib=1,
    overwrites=1,
    synced_overwrites=1,
    logs=1,
    rows=1,
    updates=1,
)


def git(repository: Path, *words: str) -> str:
    identity = ("-c", "user.name=N", "-c", "user.email=E", "-c", "commit.gpgsign=false")
    command = ["git", "-C", str(repository), *identity, *words]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    """With the benchmark in it, and one commit."""
    shutil.copytree(ROOT / BENCH, tmp_path / BENCH)
    git(tmp_path, "init", "-q")
    git(tmp_path, "commit", "-q", "--allow-empty", "-m", "First")
    return tmp_path


def refused(repository: Path, *words: str) -> str:
    """The one line with which the program ends."""
    command = [sys.executable, str(repository / BENCH / "peers.py"), *words]
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stdout) == (2, "")
    (line,) = ended.stderr.splitlines()
    return line


def test_a_commit_has_any_name_that_git_knows(repository: Path) -> None:
    commit = git(repository, "rev-parse", "HEAD")
    git(repository, "branch", "topic/one")
    for name in (commit, commit[:8], "HEAD", "topic/one"):
        assert builds.commit_named(name, repository) == commit


@pytest.mark.parametrize("name", ["", "0123abc", "--all", "--since=now", "HEAD:scripts"])
def test_an_unknown_commit_is_refused(repository: Path, name: str) -> None:
    assert "has no such commit" in refused(repository, "--with", f"dfs,dfs@{name}")


def test_a_commit_is_refused_without_a_repository(repository: Path) -> None:
    """Even if there is one further up."""
    shutil.copytree(repository / BENCH, repository / "copy" / BENCH)
    assert "is no git repository" in refused(repository / "copy", "--with", "dfs@HEAD")


def test_what_was_built_is_kept_while_it_is_used(tmp_path: Path) -> None:
    for name in ("used", "unused"):
        (tmp_path / name / ".venv").mkdir(parents=True)
    os.utime(tmp_path / "unused", (0, 0))
    builds.remove_unused(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["used"]


@pytest.mark.parametrize(
    ("words", "why"),
    [
        (("--with", "moosefs@HEAD"), "moosefs@HEAD is none of"),
        (("--with", "dfs,dsf"), "dsf is none of"),
        (("--with", "local", "--hosts"), "local is none of"),
        (("--with", "dfs", "--rtt-ms", "1"), "--rtt-ms delays packets between hosts"),
        (("--with", "dfs", "--hosts", "--rtt-ms", "nan"), "--rtt-ms must be"),
        (("--with", "local", "--workloads", "comits"), "no workload is called 'comits'"),
        (("--with", "local", "--only", "git add,fsnyc"), "no line of these workloads has 'fsnyc'"),
        (("--with", "local", "--only", "git add,"), "no line of these workloads has ''"),
    ],
)
def test_a_wrong_name_is_refused(words: tuple[str, ...], why: str) -> None:
    assert refused(ROOT, *words).startswith(f"peers.py: {why}")


def test_lines_are_chosen_by_parts_of_their_names() -> None:
    """A comma with a space after it is part of a name."""
    assert lines.plan("source-tree,operations,idle", "git,create, p50 µs") == {
        "source-tree": ("git add, s", "git status, s"),
        "operations": ("create, p50 µs",),
    }


@pytest.mark.parametrize("name", [name for name in WORKLOADS if name != "idle"])
def test_a_workload_gives_its_lines(tmp_path: Path, name: str) -> None:
    """`idle` has one only where a process serves the directory."""
    here = place.Place(tmp_path, tmp_path, lambda: None)
    assert tuple(WORKLOADS[name](here, SMALLEST)) == lines.LINES[name]


@pytest.mark.parametrize("title", ["dfs mount {} --config file", "mfsmount (mounted on: {})"])
def test_the_process_of_a_mount_is_found(tmp_path: Path, title: str) -> None:
    """The newest: one that was unmounted may take a moment to end."""
    command = [sys.executable, "-c", "print(flush=True); input()", title.format(tmp_path)]
    pipe = subprocess.PIPE
    with (
        subprocess.Popen(command, stdin=pipe, stdout=pipe) as old,
        subprocess.Popen(command, stdin=pipe, stdout=pipe) as new,
    ):
        for process in (old, new):
            assert process.stdout is not None
            process.stdout.readline()  # until then the kernel may not know its command line yet
        assert processes.serving(tmp_path) == new.pid
        new.communicate(b"\n")
        old.communicate(b"\n")


@pytest.mark.parametrize(
    ("what", "ours", "theirs", "shown"),
    [
        ("git add, s", [1.0, 1.0, 1.2], [1.0, 0.9, 0.9], "0.9 (0.75 to 1) | **slower** |"),
        ("git add, s", [1.0, 1.0], [0.96, 0.96], "0.96 |  |"),
        ("sqlite transactions, /s", [94.0], [100.0], "0.94 | **slower** |"),
        ("sqlite transactions, /s", [200.0], [100.0], "2 |  |"),
        ("idle mount, % of a core", [0.0], [1.0], "– |  |"),
    ],
)
def test_a_line_is_marked_when_it_is_slower(
    what: str, ours: list[float], theirs: list[float], shown: str
) -> None:
    runs = {"dfs": [{what: value} for value in ours], "dfs@1": [{what: value} for value in theirs]}
    assert table.table(runs).endswith(f"| {shown}")
    compared = table.summary(runs)["times as fast as"]["dfs@1"]
    assert compared.get(what, {}).get("slower", False) == ("slower" in shown)


def test_moosefs_is_compared_with_the_targets() -> None:
    runs = {"dfs": [{"untar, s": 1.0}], "moosefs": [{"untar, s": 1.2}]}
    assert table.table(runs).endswith("| untar, s | 1 | 1.2 | 1.2 | 1.1 | 2 | must |")
    assert table.table(runs, rtt_ms=0.7).endswith("| 1.2 | 4.6 | 6 | **no** |")


def test_fsync_must_be_as_fast_as_that_of_glusterfs() -> None:
    what = "4 KiB write + fsync, /s"
    assert table.table({"dfs": [{what: 99.0}], "glusterfs": [{what: 100.0}]}).endswith("**no** |")


def test_changes_of_older_files_are_compared_with_fresh_ones_of_the_same_run() -> None:
    fresh, packed = (lines.change_line(state, "random overwrites") for state in ("fresh", "packed"))
    runs = {"dfs": [{fresh: 100.0, packed: 20.0}, {fresh: 10.0, packed: 6.0}]}
    assert table.changes_table(runs).endswith(f"{packed} | 0.4 (0.2 to 0.6) | 0.3 | 0.7 | must |")
    assert table.changes_summary(runs)["dfs"][packed]["max"] == 0.6
    assert not table.changes_table({"dfs": [{packed: 20.0}]})


def test_loops_of_dfs_are_shown_for_a_mib_whatever_the_blocks() -> None:
    costs = {"client": 9.0, "mount's loop": 0.25, "chunkserver's loop": 0.125}
    runs = [dict.fromkeys(("write by 4 KiB, MB/s", "four writers, MB/s", "untar, s"), costs)]
    assert processor_time.loop_table({"dfs": runs, "moosefs": runs}).splitlines()[2:] == [
        "| write by 4 KiB, MB/s | 64 | 32 |",
        "| four writers, MB/s | 0.25 | 0.125 |",
    ]


def test_the_headlines_need_no_other_work(tmp_path: Path) -> None:
    """But for the writing of what they read."""
    found = []
    for name, wanted in lines.plan(",".join(WORKLOADS), ",".join(lines.HEADLINES)).items():
        (here := tmp_path / name).mkdir()
        where = place.Place(here, here, lambda: None, wants=wanted.__contains__)
        found += WORKLOADS[name](where, SMALLEST)
    besides = "four writers, MB/s", "4 KiB write + fsync, p99 ms"
    assert sorted(found) == sorted(lines.HEADLINES + besides)


@pytest.mark.long(needs="iproute2")
@pytest.mark.mount
@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("ip"), reason="needs root and iproute2")
@pytest.mark.parametrize("rtt_ms", ["0", "0.7"])
def test_a_run_between_hosts_leaves_nothing(tmp_path: Path, rtt_ms: str) -> None:
    words = ["--with=dfs", "--hosts", f"--rtt-ms={rtt_ms}", f"--work={tmp_path}", "--quick"]
    words += ["--mib=2", "--only=read by 1 MiB, the"]
    shown = subprocess.check_output([sys.executable, ROOT / BENCH / "peers.py", *words], text=True)
    assert shown.count("| read by 1 MiB") == 3
    assert not list(tmp_path.iterdir())
    assert str(tmp_path) not in subprocess.check_output(["ps", "axww"], text=True)
