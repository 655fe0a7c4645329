"""Real programs work on a mount whose link is cut, while another mount lists their folders."""

import os
import random
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from tests.house import ROOT
from tests.waiting import pause, until

sys.path.append(str(ROOT / "scripts/bench"))  # its modules find each other as those of a program do

import hosted
import hosts

pytestmark = [
    pytest.mark.mount,
    pytest.mark.long(covered_by="test_replay.py"),
    pytest.mark.timeout(1800),
    pytest.mark.skipif(os.geteuid() != 0, reason="making network namespaces needs root"),
]
NOBODY = 65534
# One process does it all: during the cut, a new child would wait to close the jobs' files.
CUT = """
ip link set "to$0" nomaster || exit
ls -lR "$1" >/dev/null 2>&1 &
sleep "$2"
ip link set "to$0" master bridge0
"""


def run(*words, **options):
    done = subprocess.run(list(map(str, words)), capture_output=True, text=True, **options)
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


class Job:
    """`step` runs again and again in `here`. `check` reads `there`, through the other mount."""

    def __init__(self, local, here, there):
        self.local, self.here, self.there, self.steps = local, here, there, 0

    def begin(self):
        pass

    def end(self):
        pass


class Tar(Job):
    def begin(self):
        dice = random.Random(1)
        for number in range(120):
            (folder := self.local / f"tree/{number % 7}").mkdir(parents=True, exist_ok=True)
            size = dice.choice((0, 300, 5000, 40_000, 200_000))
            (folder / f"file-{number}").write_bytes(dice.randbytes(size))
        run("tar", "-cf", "tree.tar", "tree", cwd=self.local)

    def step(self):
        (place := self.here / str(self.steps)).mkdir()
        run("tar", "-xf", self.local / "tree.tar", "-C", place)

    def check(self):
        for number in range(self.steps):  # this compares modes, owners and times, too
            run("tar", "-df", self.local / "tree.tar", "-C", self.there / str(number))


class Git(Tar):
    def begin(self):
        super().begin()
        person = "-c", "user.name=Test", "-c", "user.email=test@example.com"
        for words in (("init",), ("add", "."), (*person, "commit", "-m", "All files")):
            run("git", *words, cwd=self.local / "tree")

    def step(self):
        run("git", "clone", "--no-hardlinks", self.local / "tree", self.here / str(self.steps))

    def check(self):
        for number in range(self.steps):
            run("git", "fsck", "--full", cwd=self.there / str(number))
            run("diff", "-r", "-x", ".git", self.local / "tree", self.there / str(number))


class SQLite(Job):
    def begin(self):
        self.base = sqlite3.connect(self.here / "base", autocommit=True, check_same_thread=False)
        self.base.execute("create table rows (number, filler)")

    def step(self):
        self.base.execute("insert into rows values (?, randomblob(3000))", (self.steps,))

    def end(self):
        self.base.close()

    def check(self):
        with closing(sqlite3.connect(self.there / "base")) as base:
            assert base.execute("pragma integrity_check").fetchall() == [("ok",)]
            numbers = [number for (number,) in base.execute("select number from rows")]
        assert numbers == list(range(self.steps))


class Appender(Job):
    def begin(self):
        self.log = (self.here / "log").open("ab", buffering=0)

    def step(self):
        self.log.write(b"line %d\n" % self.steps)
        pause(0.005)

    def end(self):
        self.log.close()

    def check(self):
        wanted = b"".join(b"line %d\n" % number for number in range(self.steps))
        assert (self.there / "log").read_bytes() == wanted


class PostgreSQL(Job):
    TRANSACTIONS = 20

    def run(self, program, *words):
        programs = Path(shutil.which("postgres")).resolve().parent
        environment = {"PGHOST": str(self.local), "PGDATABASE": "postgres"}
        return run(programs / program, *words, user=NOBODY, cwd="/", env=environment)

    def serve(self, verb, place):
        options = f"-c listen_addresses= -k {self.local}"
        self.run("pg_ctl", verb, "-t", 600, "-D", place, "-o", options, "-l", self.local / "log")

    def begin(self):
        for place in (self.local, self.here):
            os.chown(place, NOBODY, NOBODY)
        self.run("initdb", "--data-checksums", self.here)
        self.serve("start", self.here)
        self.run("pgbench", "--initialize")

    def step(self):
        self.run("pgbench", "--no-vacuum", "--client=2", f"--transactions={self.TRANSACTIONS // 2}")

    def end(self):
        self.serve("stop", self.here)

    def check(self):
        self.run("pg_checksums", "--check", self.there)
        self.serve("start", self.there)
        try:
            sums = {"accounts": "abalance", "tellers": "tbalance", "history": "delta"}
            queries = [f"select sum({one}) from pgbench_{table}" for table, one in sums.items()]
            assert len({self.run("psql", "-Atc", query) for query in queries}) == 1
            count = self.run("psql", "-Atc", "select count(*) from pgbench_history")
            assert int(count) == self.steps * self.TRANSACTIONS
        finally:
            self.serve("stop", self.there)


@contextmanager
def two_mounts(work):
    places = work / "here", work / "there"
    try:
        with hosts.network(work, 0) as network:
            started = hosted.dfs("dfs", None, ROOT, network, work)
            for host, place in zip(network.clients, places, strict=True):
                place.mkdir()
                started.mounter(place.name, host, place)
            network.wait_for("the mounts", lambda: all(map(os.path.ismount, places)))
            network.wait_for("the chunkservers", lambda: started.has_all_copies(work))
            yield network, *places
    finally:
        for place in places:
            subprocess.run(["umount", "--internal-only", "--lazy", "--quiet", place])


@pytest.fixture
def work():
    """PostgreSQL's user has to reach it."""
    with tempfile.TemporaryDirectory(prefix="dfs-cuts-") as name:
        os.chmod(name, 0o755)
        yield Path(name)


def repeat(job, is_over):
    try:
        while not is_over.is_set():
            job.step()
            job.steps += 1
    finally:
        job.end()


def test_programs_finish_as_on_a_local_disk(work):
    kinds = Tar, Git, SQLite, Appender, *[PostgreSQL] * bool(shutil.which("postgres"))
    jobs, is_over = [], threading.Event()
    with two_mounts(work) as (network, here, there), ThreadPoolExecutor(len(kinds)) as pool:

        def until_all_go_on():
            marks = [job.steps for job in jobs]
            until(
                lambda: (
                    any(one.done() for one in running)
                    or all(job.steps > mark for job, mark in zip(jobs, marks, strict=True))
                ),
                300,
            )

        for kind in kinds:
            jobs.append(job := kind(*(place / kind.__name__ for place in (work, here, there))))
            job.local.mkdir()
            job.here.mkdir()
            job.begin()
        running = [pool.submit(repeat, job, is_over) for job in jobs]
        try:
            for seconds in (3, 10, 60, 600):
                until_all_go_on()
                run(*network.on(hosts.SWITCH, "sh", "-c", CUT, hosts.CLIENTS[0], there, seconds))
            until_all_go_on()
        finally:
            is_over.set()
            print((work / "here.log").read_text())
        for job, one in zip(jobs, running, strict=True):
            one.result()
            job.check()
            print(f"{type(job).__name__}: {job.steps} steps")
        assert (work / "here.log").read_text().count("goes on after a replay") >= 3
        assert not list(there.rglob("dfs-unsaved-*"))
