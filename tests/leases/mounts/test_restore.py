"""What programs remove on a mount comes back whole, by the paths that their user sees."""

import contextlib
import datetime
import json
import os
import shlex
import shutil
import sqlite3
import subprocess
import sys
import time
from pathlib import Path
from random import Random

import pytest

from master.state.trash import LEAST_NS, LEAST_REMOVED_NS
from tests.local.driver import Local
from tests.support.mounted_trash import Sides, described, until_kept
from tests.support.syscalls import READ_BY_BOB

pytestmark = pytest.mark.mount

REMOVING = {
    "rm": "rm -rf tree",
    "find": "find tree -delete",
    "xargs": "find tree -depth -print0 | xargs -0 -n 9 rm -d",
    "python": f"{sys.executable} -c 'import shutil; shutil.rmtree(\"tree\")'",
    "dfs": "dfs rm -r tree",
}


def shell(cluster: Local, where: Path, line: str, code: int = 0) -> str:
    """Run a command line in a directory. Returns all that it has printed."""
    environment = os.environ | {
        "DFS_CONFIG": str(cluster.root / "client.toml"),
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "GIT_CONFIG_GLOBAL": os.devnull,
    }
    for role in ("AUTHOR", "COMMITTER"):
        environment |= {f"GIT_{role}_NAME": "test", f"GIT_{role}_EMAIL": "test@example.org"}
    how = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    words = ["sh", "-c", line]
    if line.startswith("dfs ") and not set(line) & set("&;|"):  # so the fork server starts it
        words = [sys.executable, "-m", "dfs.cli.main", *shlex.split(line)[1:]]
    done = subprocess.run(words, cwd=where, env=environment, check=False, **how)
    assert done.returncode == code, done.stdout
    return done.stdout


def grow(top: Path, random: Random, count: int) -> None:
    """Add files of all kinds to a tree."""
    for _ in range(count):
        present = [top, *top.rglob("*")]
        parent = random.choice([one for one in present if one.is_dir() and not one.is_symlink()])
        files = [one for one in present if one.is_file() and not one.is_symlink()]
        path, kind = parent / f"ü {random.getrandbits(32):x}", random.randrange(8)
        if kind < 2:
            path.mkdir(random.choice((0o700, 0o2775, 0o1777)))
            os.setxattr(path, "system.posix_acl_default", READ_BY_BOB)
        elif kind == 2:
            path.symlink_to("nowhere")
        elif kind == 3:
            os.mkfifo(path)
        elif kind == 4 and files:
            os.link(random.choice(files), path)
        else:
            path.write_bytes(random.randbytes(random.choice((0, 100, 100_000))))
            os.chown(path, 1000, 2000)
            path.chmod(random.choice((0o600, 0o4755)))
            os.setxattr(path, "user.kind", b"%d" % kind)
            os.setxattr(path, "system.posix_acl_access", READ_BY_BOB)
        os.utime(path, ns=(1, random.getrandbits(60)), follow_symlinks=False)


@pytest.mark.long_except("rm-False")
@pytest.mark.parametrize("is_old", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.parametrize("program", REMOVING)
def test_a_random_tree_comes_back_as_it_was(
    cluster: Local, sides: Sides, program: str, *, is_old: bool
) -> None:
    (here, there), random = sides, Random(program)
    (here / "tree").mkdir()
    grow(here / "tree", random, 25)
    if is_old:
        until_kept(cluster, here, LEAST_REMOVED_NS)
        grow(here / "tree", random, 25)
    if program != "xargs":  # there, only a pause tells an earlier removal from the tree's
        shell(cluster, here, "echo x >tree/earlier; ls tree; rm tree/earlier")
    before = described(here / "tree")
    shell(cluster, here, REMOVING[program])
    shell(cluster, there, "dfs trash restore tree")
    assert described(there / "tree") == before
    assert "nothing is left to restore" in shell(cluster, there, "dfs trash restore tree")


def test_a_repository_that_is_removed_right_after_a_commit(cluster: Local, sides: Sides) -> None:
    here, there = sides
    shutil.copytree(Path(__file__).parent, here / "code", ignore=shutil.ignore_patterns("*.pyc"))
    work = "git init -qb main && git add . && git commit -qm 1 && git checkout -qb topic"
    work += " && echo 2 >topic && git add . && git commit -qm 2 && git checkout -q main"
    shell(cluster, here / "code", work)
    before = described(here / "code")
    said = shell(cluster, here, "rm -rf code && dfs trash restore code")
    assert "in the hour before; to get these, too, add --since" in said
    assert described(there / "code") == before
    assert shell(cluster, there / "code", "git fsck --full && git status --porcelain") == ""


def test_a_removed_file_has_all_that_was_written_to_it(cluster: Local, sides: Sides) -> None:
    here, there = sides
    old, new = os.urandom(100_000), os.urandom(50_000)
    ways = {"ab": old + new, "wb": new, "r+b": new + old[len(new) :], "synced": old + new}
    for way in ways:
        (here / way).write_bytes(old)
    for way in os.listdir(here):
        with open(here / way, way.replace("synced", "ab"), buffering=0) as file:
            for at in range(0, len(new), 5000):
                file.write(new[at : at + 5000])
                if way == "synced":
                    os.fsync(file.fileno())
        os.unlink(here / way)
    shell(cluster, there, f"dfs trash restore {' '.join(ways)}")
    assert {way: (there / way).read_bytes() for way in ways} == ways


def test_a_restore_that_a_quota_stops_is_finished_later(cluster: Local, sides: Sides) -> None:
    here, there = sides
    shell(cluster, here, "mkdir -p tree/sub && touch tree/a tree/sub/b && rm -r tree && touch x")
    shell(cluster, here, "dfs quota set . --files 5")
    for _ in range(2):
        said = shell(cluster, here, "dfs trash restore tree", 4)
        assert f"/{here.name}/tree/sub/b: not back: Disk quota exceeded" in said
    shell(cluster, here, "rm x && dfs trash restore tree")
    assert os.listdir(there / "tree/sub") == ["b"]


def test_one_command_undoes_a_wrong_rsync(cluster: Local, sides: Sides, tmp_path: Path) -> None:
    here, there = sides
    shell(cluster, here, "mkdir -p d/sub && echo 1 | tee d/a d/b d/c d/sub/e && ln d/c d/link")
    (tmp_path / "a").write_text("wrong")
    until_kept(cluster, here, LEAST_NS)
    before, since = described(here / "d"), time.strftime("%F %T", time.localtime(time.time() - 1))
    shell(cluster, here, f"rsync -r --delete --exclude c --exclude link {tmp_path}/ d; : >d/c")
    listed = json.loads(shell(cluster, there, "dfs trash list -R . --since 1m --json 2>/dev/null;"))
    hows = {one["path"].rpartition("/")[2]: one["how"] for one in listed}
    assert (hows["a"], hows["b"], hows["c"]) == ("replaced", "removed", "emptied")
    assert "--since TIME undoes" in shell(cluster, there, "dfs trash restore d", 1)
    said = shell(cluster, there, f"dfs trash restore d --since '{since}'")
    assert "3 names back, 2 files with earlier contents" in said
    after = described(there / "d")
    assert {**after, Path(): 0} == {**before, Path(): 0}


def test_an_undo_brings_a_database_back_with_its_log_and_names_what_it_leaves(cluster, sides):
    here, there = sides
    shell(cluster, here, "mkdir -p d/travel-journal && touch d/travel-journal/day d/server.pid")
    with contextlib.closing(sqlite3.connect(here / "live.db")) as live:
        live.executescript("pragma journal_mode=wal; create table t(x); insert into t values (7)")
        shell(cluster, here, "cp live.db d/a.db && cp live.db-wal d/a.db-wal")
    since = datetime.datetime.now().isoformat()
    shell(cluster, here, "touch d/new.lock; mkdir empty; rsync -r --delete empty/ d")
    said = shell(cluster, there, f"dfs trash restore d --since {since}", 4)
    assert all(f"d/{name}: left in the trash" in said for name in ("server.pid", "new.lock"))
    assert (os.listdir(there / "d/travel-journal"), "1 missing" in said) == (["day"], True)
    with contextlib.closing(sqlite3.connect(there / "d/a.db")) as restored:
        assert restored.execute("select x from t").fetchall() == [(7,)]


def test_a_tree_whose_trash_was_emptied_in_part_is_incomplete(cluster, sides):
    shell(cluster, sides[0], "mkdir -p d/a/b; touch d/f d/a/g d/a/b/h; rm -r d")
    shell(cluster, sides[0], "dfs trash empty -y d/a")
    said = shell(cluster, sides[0], "dfs trash restore d", 4)
    assert "d/a/: names in it: left the trash early" in said
    assert (sorted(os.listdir(sides[1] / "d")), os.listdir(sides[1] / "d/a")) == (["a", "f"], [])


def test_names_are_found_in_all_directories_that_had_a_path(cluster: Local, sides: Sides) -> None:
    here, there = sides
    shell(cluster, here, "mkdir -p out/x/y && touch out/a out/x/y/b out/x/c; rm -r out; mkdir out")
    assert f"/{here.name}/out/a" in shell(cluster, there, "dfs trash list out")
    shell(cluster, there, "dfs trash restore out/a out/x/y/b")
    assert sorted(os.listdir(here / "out")) == ["a", "x"]
    assert (os.listdir(here / "out/x"), os.listdir(here / "out/x/y")) == (["y"], ["b"])
    shell(cluster, there, "dfs trash restore out/x")
    assert sorted(os.listdir(here / "out/x")) == ["c", "y"]


def test_a_file_comes_back_from_a_snapshot_under_all_its_names(
    cluster: Local, sides: Sides
) -> None:
    here, there = sides
    snapshot = here.name
    shell(cluster, here, "mkdir -m 750 d; echo old | tee a d/gone; ln a b; chmod 4755 d/gone")
    os.setxattr(here / "a", "user.state", b"old")
    shell(cluster, here, f"dfs snapshot create {snapshot}")
    shell(cluster, here, "echo new >>a; mv a renamed; rm -r d")
    os.setxattr(here / "b", "user.state", b"new")
    assert f"@{snapshot}" in shell(cluster, there, "dfs versions renamed")
    shell(cluster, there, f"dfs versions renamed --restore @{snapshot}")
    assert ((here / "b").read_text(), os.getxattr(here / "b", "user.state")) == ("old\n", b"old")
    said = shell(cluster, there, f"dfs versions d/gone --restore @{snapshot}", 4)
    assert "had the mode 4755; its copy has no set-id bits" in said
    assert ((here / "d").stat().st_mode & 0o777, (here / "d/gone").read_text()) == (0o750, "old\n")
    assert "set-id bits" in shell(cluster, there, f"dfs cp -rp .snapshots/{snapshot} copy", 4)
    shell(cluster, there, f"dfs cp -rp --best-effort .snapshots/{snapshot} accepted")
    assert (here / "copy/d/gone").read_text() == "old\n"
    shell(cluster, there, f"dfs snapshot remove {snapshot}")


def test_paths_mean_what_they_mean_to_other_programs(
    cluster: Local, sides: Sides, tmp_path: Path
) -> None:
    (here, _), name = sides, sides[0].name
    (tmp_path / "link").symlink_to(here)
    shell(cluster, here, "dfs mkdir d")
    shell(cluster, here, "echo 1 | dfs put - d/a")
    inside = "cp a b", "mv b ../c", f"cat a ../c {here}/c /{name}/c", "trash keep . --days 29"
    said = "".join(shell(cluster, here / "d", f"dfs {command}") for command in inside)
    assert said == "1\n" * 4 + "29 days at most\n"
    outside = f"cat {here}/c link/c {name}/c", "trash keep /", "trash keep link/d"
    said = "".join(shell(cluster, tmp_path, f"dfs {command}") for command in outside)
    assert said == "1\n" * 3 + "30 days at most\n29 days at most\n"
    for command in ("ls", "stat", "du", "find", "info", "versions", "fsck", "trash list"):
        shell(cluster, here / "d", f"dfs {command} {'.' if command == 'trash list' else 'a'}")
    assert "give . for this directory" in shell(cluster, here, "dfs trash list")
    assert "is no path on the mount" in shell(cluster, here, "dfs ls ../..", 2)
    assert "is on no mount" in shell(cluster, tmp_path, "dfs trash empty -y .", 2)
    assert "Invalid argument" in shell(cluster, here / "d", "dfs rm -rf .", 1)
    shell(cluster, here / "d", "rm -r ../d && dfs trash restore .")
    assert os.listdir(here / "d") == ["a"]


@pytest.mark.skipif(os.geteuid() != 0, reason="manages accounts")
def test_buckets_homes_and_team_folders_take_paths_on_the_mount(cluster, sides):
    here, name = sides[0], sides[0].name
    shell(cluster, here, "mkdir paths-bucket")
    shell(cluster, here / "paths-bucket", "dfs s3 bucket add .")
    assert "paths-bucket" in shell(cluster, here, "dfs s3 bucket list")
    made = shell(cluster, here, "dfs user create paths --groups paths --home home/paths --json")
    assert f'"/{name}/home/paths"' in made
    shell(cluster, here, f"dfs user folder {here}/team --group paths")
    assert ((here / "home/paths").is_dir(), (here / "team").stat().st_mode) == (True, 0o42770)


def test_a_directory_of_the_cluster_with_the_path_of_the_mount_point_comes_first(
    cluster: Local, sides: Sides, tmp_path: Path
) -> None:
    """So a script that names the cluster's paths does the same on every machine."""
    here, mount = sides[0], sides[0].parent
    (here / "file").touch()
    twin = mount / here.relative_to("/")
    twin.mkdir(parents=True)
    try:
        shell(cluster, tmp_path, f"dfs rm -f {here}/file && dfs mkdir {here}/made")
        assert (os.listdir(here), os.listdir(twin)) == (["file"], ["made"])
    finally:
        shutil.rmtree(mount / here.parts[1])
        shell(cluster, tmp_path, "dfs trash empty -y /")


def test_a_path_on_a_mount_of_another_cluster_is_refused(sides: Sides, tmp_path: Path) -> None:
    other = Local(tmp_path)
    try:
        other.ok("up", "--masters", 1, "--chunkservers", 1)
        assert "on a mount of another cluster" in shell(other, sides[0], "dfs rm -f x", 2)
    finally:
        other("down", "--force", "--purge", "--yes")
