"""Real mounts with a volume's credential. `DFS_PJDFSTEST` is the directory of a built pjdfstest."""

import os
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from dfs.rules.namespace import acls
from dfs.rules.namespace.rights import NOBODY
from tests.local.driver import Local

pytestmark = [
    pytest.mark.mount,
    pytest.mark.timeout(900),
    pytest.mark.skipif(os.getuid() != 0, reason="only root makes volumes"),
]

USER = 1000
CLOSED_TO_NOBODY = bytes.fromhex(  # u::rwx, u:65534:---, g::r-x, m::r-x, o::r-x
    "0200000001000700ffffffff02000000feff000004000500ffffffff10000500ffffffff20000500ffffffff"
)
# It goes on until the file `stop` appears, and then checks all rounds.
WORK = """
export HOME=$PWD
git init -q repo
sqlite3 db 'create table rounds (number, data)'
round=0
until [ -e ../stop ]; do
    round=$((round + 1))
    head -c 100000 /dev/urandom >repo/file-$round
    git -C repo add .
    git -C repo -c user.name=test -c user.email=test@example.com commit -qm $round
    rsync -a --delete --modify-window=-1 repo/ copy/  # two commits may fall into one second
    sqlite3 db "insert into rounds values ($round, randomblob(50000))"
    echo $round
done
git -C copy fsck --strict
diff -r repo copy >&2
test "$(git -C copy rev-list --count HEAD)" = $round
test "$(sqlite3 db 'pragma integrity_check; select count(*) from rounds' | xargs)" = "ok $round"
"""


class Site:
    """A local cluster with the volume /acme."""

    def __init__(self, local: Local, mounts: Path, stack: ExitStack) -> None:
        self.local, self._mounts, self._stack = local, mounts, stack

    def start(self, masters: int) -> None:
        self.local.ok("up", "--masters", masters, "--chunkservers", 1)
        self.admin("volume", "create", "/acme", "--owner", f"{USER}:{USER}")

    def admin(self, *words: object) -> str:
        done = self.local.dfs(*words, "--config", self.local.root / "client.toml")
        assert done.returncode == 0, done.stderr
        return done.stdout

    def credential(self, name: str, *rights: str) -> Path:
        config = self.local.root.parent / f"{name}.toml"
        self.admin(
            "credential", "create", name, "--volume", "/acme", "--client-config", config, *rights
        )
        return config

    def mount(self, config: Path, *options: str) -> Path:
        place = self._mounts / config.stem
        place.mkdir()
        done = self.local.dfs(
            "mount", place, "--config", config, "--log-file", config.with_suffix(".log"), *options
        )
        assert done.returncode == 0, done.stderr
        self._stack.callback(self.local.dfs, "umount", place)
        return place


@pytest.fixture
def site(tmp_path):
    local = Local(tmp_path)
    with ExitStack() as stack:
        mounts = Path(stack.enter_context(TemporaryDirectory()))  # one that other users can reach
        mounts.chmod(0o755)
        stack.callback(local, "down", "--force", "--purge", "--yes")
        yield Site(local, mounts, stack)


@pytest.mark.long(covered_by="test_users.py")
def test_git_rsync_and_sqlite_work_with_mapped_users_through_a_failover(site: Site):
    site.start(masters=3)
    user = site.mount(site.credential("user", "--user", f"{USER}:{USER}"))
    squashed = site.mount(site.credential("squashed", "--root-squash"))
    user.chmod(0o777)
    with ExitStack() as stack:
        workers = []
        for mount in (user, squashed):
            script = f"mkdir {mount.name}; cd {mount.name}; {WORK}"
            worker = subprocess.Popen(
                ["sh", "-ec", script],
                cwd=mount,
                user=USER,
                group=USER,
                extra_groups=[],
                stdout=subprocess.PIPE,
            )
            workers.append(stack.enter_context(worker))
            stack.callback(worker.kill)
        pid = next(one["pid"] for one in site.local.status()["processes"] if one["leader"])
        assert all(worker.stdout.readline() for worker in workers)
        os.kill(pid, signal.SIGKILL)
        for _ in range(2):
            assert all(worker.stdout.readline() for worker in workers)
        (squashed / "stop").touch()
        assert [worker.wait(120) for worker in workers] == [0, 0]
    assert (user / "stop").stat().st_uid == NOBODY
    (user / "user/db").chmod(0o600)
    with pytest.raises(PermissionError):
        (squashed / "user/db").read_bytes()


def test_squashed_root_uses_no_name_that_a_user_has_left_in_the_kernel(site: Site):
    site.start(masters=1)
    mount = site.mount(site.credential("squashed", "--root-squash"))
    elsewhere = site.mount(site.credential("elsewhere"))
    ways_to_close = {
        "before": "chmod 700 $1; echo private >$1/diary; ls -l $1",
        "chmod": "echo private >$1/diary; chmod 700 $1",
        "acl": "echo private >$1/diary",
        "rename": "chmod 700 $1; echo private >diary; mv diary $1",
        "remote": f"echo private >$1/diary; ls -l {elsewhere}/$1 $1; chmod 700 {elsewhere}/$1",
    }
    for name, closing in ways_to_close.items():
        script = f"umask 022; mkdir $1; {closing}; cat $1/diary"
        subprocess.run(
            ["sh", "-ec", script, "sh", name], cwd=mount, user=USER, group=USER, check=True
        )
        if name == "acl":
            os.setxattr(elsewhere / name, acls.ACCESS, CLOSED_TO_NOBODY)
        for use in (Path.stat, Path.read_bytes):
            with pytest.raises(PermissionError):
                use(mount / name / "diary")
    os.setxattr(elsewhere / "before", "user.note", b"private")
    with pytest.raises(PermissionError):
        os.getxattr(mount / "before", "user.note")


@pytest.mark.long(
    covered_by=(
        "fuse/test_background.py",
        "volumes/test_history.py::test_snapshots_show_what_was_in_the_volume_at_their_time",
    )
)
def test_a_mount_from_fstab_begins_without_a_master_and_shows_the_volumes_snapshots(site: Site):
    site.start(masters=1)
    site.admin("mkdir", "-p", "/acme/folder/inner")
    site.admin("snapshot", "create", "one")
    config = site.credential("reader", "--read-only")
    master = site.local.pids()["master", 1]
    os.kill(master, signal.SIGSTOP)
    try:
        mount = site.mount(config, "-o", "bg")
    finally:
        os.kill(master, signal.SIGCONT)
    assert os.listdir(mount) == os.listdir(mount / ".snapshots/one") == ["folder"]
    assert os.listdir(mount / "folder/.snapshots/one") == ["inner"]
    with pytest.raises(OSError, match="Read-only"):
        (mount / "new").touch()


def test_a_mount_shows_its_credentials_rights_and_is_not_taken_for_another(site: Site):
    site.start(masters=1)
    reader, writer = site.credential("reader", "--read-only"), site.credential("writer")
    mount = site.mount(reader)
    assert not os.access(mount, os.W_OK)
    assert site.local.dfs("mount", mount, "--config", reader).returncode == 0
    done = site.local.dfs("mount", mount, "--config", writer)
    assert done.returncode == 1
    assert "with another credential, reader" in done.stderr
    done = site.local.dfs("ls", mount, "--config", site.local.root / "client.toml")
    assert "another cluster or volume" in done.stderr

    site.admin("rm", "-r", "/acme")
    with pytest.raises(AssertionError, match="opens a volume that was removed"):
        site.mount(writer)


@pytest.mark.long(needs="pjdfstest")
@pytest.mark.skipif("DFS_PJDFSTEST" not in os.environ, reason="needs pjdfstest")
def test_pjdfstest_passes(site: Site):
    site.start(masters=1)
    mount = site.mount(site.credential("root"))
    subprocess.run(["prove", "-rQ", f"{os.environ['DFS_PJDFSTEST']}/tests"], cwd=mount, check=True)
