"""Snapshots as programs see them on mounts."""

import errno
import os
import random
import shutil
import sqlite3
import subprocess
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from threading import Event

import pytest
import trio

from dfs import config
from dfs.client import Client, open_client, snapshots
from dfs.messages.snapshots import RemoveSnapshot, SetAccess
from dfs.runtime.real import RealEnv
from tests.local.driver import Local
from tests.support.syscalls import (
    as_user,
    copy_file_range,
    handle_of,
    in_directory,
    open_by,
    opened,
    refused,
)

pytestmark = pytest.mark.mount

M = 1 << 20
Sides = tuple[Path, Path]


class Operator:
    """Takes and removes snapshots, each time as a new client."""

    def __init__(self, cluster: Local) -> None:
        self._config = config.load(config.Client, str(cluster.root / "client.toml"))

    def run(self, work: Callable[[Client], Awaitable[object]]) -> None:
        async def main() -> None:
            async with open_client(RealEnv("operator"), self._config, "operator") as client:
                await work(client)

        trio.run(main)

    def take(self, name: str) -> None:
        self.run(lambda client: snapshots.create(client, name.encode()))

    def remove_all(self) -> None:
        async def remove(client: Client) -> None:
            await client.cluster_call(SetAccess(root_only=False))
            for snapshot in (await snapshots.listed(client)).snapshots:
                await client.cluster_call(RemoveSnapshot(snapshot.number))

        self.run(remove)


@pytest.fixture
def operator(cluster: Local, sides: Sides) -> Iterator[Operator]:
    cluster.until((sides[0] / ".snapshots").exists)  # a new cluster takes a moment
    made = Operator(cluster)
    yield made
    made.remove_all()


def run(*words: object) -> str:
    return subprocess.run(list(map(str, words)), check=True, capture_output=True, text=True).stdout


def fails(number: int, call: Callable[[], object]) -> None:
    with refused(number):
        call()


def make_tree(top: Path) -> None:
    (top / "d" / "e").mkdir(parents=True)
    (top / "large").write_bytes(os.urandom(5 * M))
    (top / "d" / "small").write_bytes(b"small")
    (top / "d" / "link").symlink_to("small")
    os.link(top / "d" / "small", top / "d" / "e" / "same")


def test_a_tree_comes_back_from_a_snapshot(
    sides: Sides, operator: Operator, tmp_path: Path
) -> None:
    tree, old = sides[0] / "tree", sides[1] / ".snapshots" / "one" / "tree"
    make_tree(tmp_path / "tree")
    run("cp", "-a", tmp_path / "tree", tree)
    assert not old.exists()
    assert not (sides[1].parent / ".snapshots" / "one").exists()  # the kernel may remember that
    operator.take("one")
    assert ".snapshots" not in run("find", tree)
    with opened(tree / "large", os.O_WRONLY) as file:
        os.pwrite(file, b"changed", M)
    run("rm", "-rf", tree / "d")
    run("diff", "-r", tmp_path / "tree", old)
    run("cp", "-a", old.parent, tmp_path / "backup")  # it is a directory, and no link
    run("diff", "-r", tmp_path / "tree", tmp_path / "backup" / "tree")
    assert os.listdir(old.parent.parent) == ["one"]
    by_root = sides[1].parent / ".snapshots" / "one" / sides[1].name / "tree" / "d"
    with in_directory(by_root):  # the kernel must not take the two paths for a move
        assert sorted(os.listdir(old / "d")) == ["e", "link", "small"]
        assert Path.cwd() == by_root
    fails(errno.EROFS, (old.parent / "new").mkdir)
    fails(errno.EROFS, lambda: (old / "d").chmod(0o700))
    fails(errno.EROFS, lambda: (old / "d").rename(old / "other"))
    fails(errno.EROFS, (old / "d" / "e").rmdir)
    fails(errno.EROFS, lambda: os.setxattr(old / "d", "user.a", b""))
    assert os.statvfs(old).f_blocks

    fails(errno.EROFS, lambda: os.open(old / "large", os.O_WRONLY))
    fails(errno.EROFS, lambda: os.open(old / "large", os.O_RDONLY | os.O_TRUNC))
    fails(errno.EROFS, (old / "new").touch)
    fails(errno.EROFS, (old / "large").unlink)
    fails(errno.EROFS, (tree / ".snapshots").rmdir)
    fails(errno.EROFS, lambda: (sides[1] / "tree").rename(sides[1] / ".snapshots"))
    fails(errno.EEXIST, (tree / ".snapshots").mkdir)
    fails(errno.EXDEV, lambda: os.link(old / "large", sides[1] / "link"))

    run("cp", "-a", old, sides[1])
    with opened(old / "large", os.O_RDONLY) as source:
        with opened(sides[1] / "clone", os.O_WRONLY | os.O_CREAT) as clone:
            assert copy_file_range(source, clone, 1 << 40, 0, 0) == 5 * M
        assert os.pread(source, 10, 0)
        operator.remove_all()
        fails(errno.ESTALE, lambda: os.pread(source, 10, 0))
    assert not old.exists()
    run("diff", "-r", tmp_path / "tree", tree)
    run("cmp", tree / "large", sides[0] / "clone")


def test_closing_a_file_closes_its_past_on_other_mounts(sides: Sides, operator: Operator) -> None:
    names = "salaries", "letters/doctor"
    (sides[0] / "letters").mkdir()
    for name in names:
        (sides[0] / name).write_text("secret")
    operator.take("one")
    tops = sides[1] / ".snapshots" / "one", sides[1].parent / ".snapshots" / "one" / sides[1].name

    def readable() -> list[bool]:
        def is_read(top: Path, name: str) -> bool:
            assert (top / name).read_text()  # the kernel keeps what it may
            bob = {"user": 1002, "group": 1002, "extra_groups": [], "capture_output": True}
            with in_directory(top):
                return subprocess.run(["cat", name], check=False, **bob).returncode == 0

        return [is_read(top, name) for top in tops for name in names]

    assert all(readable())
    (sides[0] / "salaries").chmod(0o600)
    (sides[0] / "letters").chmod(0o700)
    assert not any(readable())
    assert (tops[0] / "salaries").stat().st_mode & 0o777 == 0o644  # for a restore
    (sides[0] / "salaries").chmod(0o644)
    assert readable() == [True, False] * 2


def test_saves_and_moves_do_not_keep_the_past_open(sides: Sides, operator: Operator) -> None:
    closings = {
        "a": "mv a a2; sed -i s/x/y/ a2; chmod 600 a2",
        "b": "sed -i s/x/y/ b; mv b b2; chmod 600 b2",
        "c": "sed -i s/x/y/ c; mv c priv/",
        "e": "mv e pub/; sed -i s/x/y/ pub/e; chmod 700 pub",
        "h": "ln h priv/h; rm h",
        "d/f": "mv d d2; sed -i s/x/y/ d2/f; chmod 600 d2/f",
    }
    shared = {"s": "sed -i s/x/y/ s; ln s d2/s; rm s", "r": "sed -i s/x/y/ r; rm r"}

    def run(script: str) -> None:
        subprocess.run(["sh", "-ec", script], cwd=sides[0], check=True)

    def readable() -> list[str]:
        bob = {"user": 1002, "group": 1002, "extra_groups": [], "capture_output": True}
        with in_directory(sides[1] / ".snapshots" / "one"):
            done = {name: subprocess.run(["cat", name], check=False, **bob) for name in scripts}
        assert all(one.stdout or b"Permission denied" in one.stderr for one in done.values())
        return [name for name, one in done.items() if one.stdout]

    scripts = closings | shared
    run(f"mkdir -m 700 priv; mkdir d pub; for f in {' '.join(scripts)}; do echo x >$f; done")
    operator.take("one")
    assert readable() == list(scripts)
    run("; ".join(scripts.values()))
    assert readable() == list(shared)


def test_a_real_snapshots_directory_is_copied_and_a_mount_may_use_another_name(
    cluster: Local, sides: Sides, operator: Operator, tmp_path: Path
) -> None:
    def dfs(verb: str, *words: object) -> str:
        done = cluster.dfs(verb, "--config", cluster.root / "client.toml", *words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    top, other = f"/{sides[0].name}", tmp_path / "mount"
    make_tree(tmp_path / "tree" / ".snapshots")
    dfs("put", "-r", tmp_path / "tree", top)
    operator.take("one")
    dfs("cp", "-r", f"{top}/.snapshots/one/tree", f"{top}/copy")
    run("diff", "-r", tmp_path / "tree", sides[0] / "copy")
    other.mkdir()
    dfs("mount", "-o", "snapshots=.old", "--log-file", tmp_path / "log", other)
    try:
        here = other / sides[0].name
        run("diff", "-r", tmp_path / "tree", here / "tree" / ".old" / "one")
        (here / ".snapshots").mkdir()
        assert os.listdir(here / ".snapshots") == []
        (other / ".snapshots").mkdir()
        try:
            assert os.listdir(sides[0].parent / ".snapshots") == []
            assert "one" in os.listdir(sides[0].parent / ".snapshots.dfs")
            (here / ".snapshots").rmdir()
            run("diff", "-r", tmp_path / "tree", sides[0] / ".snapshots" / "one" / "tree")
            assert "tree" in dfs("ls", f"{top}/.snapshots/one/")
        finally:
            (other / ".snapshots").rmdir()
        run("diff", "-r", tmp_path / "tree", sides[0] / ".snapshots" / "one" / "tree")
    finally:
        cluster.dfs("umount", other)


@pytest.mark.skipif(os.geteuid() != 0, reason="acts as several users")
def test_users_have_the_rights_that_they_had(sides: Sides, operator: Operator) -> None:
    def reads(uid: int, groups: list[int]) -> bool:
        with in_directory(sides[1]), as_user(uid, uid, groups):
            try:
                return Path(".snapshots/one/file").read_bytes() == b"secret"
            except PermissionError:
                return False

    users: list[tuple[int, list[int]]] = [(1000, []), (1001, [2000]), (1002, [])]
    (sides[0] / "file").write_bytes(b"secret")
    os.chown(sides[0] / "file", 1000, 2000)
    (sides[0] / "file").chmod(0o640)
    operator.take("one")
    (sides[0] / "file").chmod(0o644)
    assert [reads(*user) for user in users] == [True, True, False]
    operator.run(lambda client: client.cluster_call(SetAccess(root_only=True)))
    assert not any(reads(*user) for user in users)
    assert reads(0, [])


@pytest.mark.skipif(os.geteuid() != 0, reason="handles are opened by root only")
def test_file_handles_are_good_until_the_removal(sides: Sides, operator: Operator) -> None:
    (sides[0] / "file").write_bytes(b"old")
    operator.take("one")
    old = sides[0].parent / ".snapshots" / "one" / sides[0].name
    of_file, of_directory = handle_of(old / "file"), handle_of(old)
    with os.fdopen(open_by(of_file, sides[1]), "rb") as file:
        assert file.read() == b"old"
    # The kernel has to find a directory's path in listings, unless it has kept `.snapshots`.
    fails(errno.ESTALE, lambda: open_by(of_directory, sides[1]))
    with opened(sides[1].parent / ".snapshots", os.O_RDONLY):
        os.close(open_by(of_directory, sides[1]))
    operator.remove_all()
    fails(errno.ESTALE, lambda: open_by(of_file, sides[1]))


def write_at_random(path: Path, begun: Event, stop: Event) -> None:
    """Move amounts between rows, whose sum stays 0."""
    chance = random.Random(1)
    with closing(sqlite3.connect(path)) as database:
        database.execute("pragma cache_size = 10")  # so pages are written before the commit
        for _ in range(100_000):
            with database:
                for amount in (1, -1) * 20:
                    values = amount, chance.randbytes(900), chance.randrange(500)
                    database.execute("update t set n = n + ?, b = ? where id = ?", values)
            begun.set()
            if stop.is_set():
                return


@pytest.mark.long(covered_by="test_small_writes_between_snapshots_change_only_the_present")
def test_a_database_opens_clean_from_every_snapshot(
    sides: Sides, operator: Operator, tmp_path: Path
) -> None:
    with closing(sqlite3.connect(sides[0] / "db")) as database, database:
        database.execute("create table t (id integer primary key, n, b)")
        database.execute("create index by_b on t (b)")
        database.executemany("insert into t values (?, 0, zeroblob(900))", zip(range(500)))
    names, begun, stop = [f"s{number}" for number in range(8)], Event(), Event()
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write_at_random, sides[0] / "db", begun, stop)
        try:
            for name in names:
                assert begun.wait(100)
                begun.clear()
                operator.take(name)
        finally:
            stop.set()
        writer.result()
    for name in names:
        shutil.copytree(sides[1] / ".snapshots" / name, tmp_path / name)
        with closing(sqlite3.connect(tmp_path / name / "db")) as database:
            assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
            assert database.execute("select sum(n), count(*) from t").fetchall() == [(0, 500)]


def test_small_writes_between_snapshots_change_only_the_present(
    sides: Sides, operator: Operator
) -> None:
    chance, kept = random.Random(1), list[bytes]()
    data = bytearray(chance.randbytes(M))
    (sides[0] / "file").write_bytes(data)
    for number in range(4):
        operator.take(f"s{number}")
        kept.append(bytes(data))
        with (sides[number % 2] / "file").open("r+b", buffering=0) as file:
            at, cut = chance.randrange(M // 2), M - chance.randrange(M // 4)
            data[at : at + 100], data[cut:] = bytes([number]) * 100, bytes(M - cut)
            os.pwrite(file.fileno(), data[at : at + 100], at)
            file.truncate(cut)
            file.truncate(M)
        assert (sides[1 - number % 2] / "file").read_bytes() == data
    for number, then in enumerate(kept):
        assert (sides[1] / ".snapshots" / f"s{number}" / "file").read_bytes() == then
