"""Two real clusters, over a link with delay and loss, go through `docs/operate/backup.md`."""

import importlib
import json
import math
import os
import re
import sqlite3
import subprocess
import sys
import threading
from contextlib import ExitStack, closing, contextmanager, suppress

import pytest

from tests.house import ROOT
from tests.waiting import until

sys.path.append(str(ROOT / "scripts/bench"))
two_sites = importlib.import_module("two_sites")
Refused = importlib.import_module("workloads.place").Refused

MANUAL = (ROOT / "docs/operate/backup.md").read_text()
PATIENCE_S = 120
GIT = "git", "-c", "user.name=N", "-c", "user.email=E", "-c", "core.fsync=all"
S3 = """
import boto3, os, sys
s3 = boto3.client("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"])
print(eval(sys.argv[1]))
"""


def as_in_the_manual(section, **sites):
    """Run the commands of a section, each at the site that stands before it."""
    text = MANUAL.split(f"\n## {section}\n")[1].split("\n## ")[0]
    commands = re.findall(r"\b([ab])\$ dfs (mirror [-a-z ]+)", text)
    assert commands
    return [
        sites[name].attempt(*two_sites.DFS, *words.split())
        if "status" in words
        else sites[name].dfs(*words.split())
        for name, words in commands
    ]


def exported(printed):
    return dict(re.findall(r"\b([A-Z_]+)='?([^\s']+)", "".join(re.findall("export.*\n", printed))))


class Programs:
    """Programs at a site, with the credentials that the first site has given out."""

    def __init__(self, site, addresses, credentials):
        self.site, own = site, ("AWS_ENDPOINT_URL", "DFS_WEB_URL")
        self.variables = credentials | {name: addresses[name] for name in own}

    def s3(self, call):
        return self.site.run(sys.executable, "-c", S3, call, **self.variables).strip()

    def web(self, path, *options):
        token, url = self.variables["DFS_WEB_TOKEN"], self.variables["DFS_WEB_URL"]
        login = ("-H", f"Authorization: Bearer {token}") if path.startswith("/api") else ()
        return self.site.run("curl", "-sSL", "--fail-with-body", *login, *options, url + path)

    def read_all(self, link):
        assert "an object" in self.s3("s3.get_object(Bucket='box', Key='early')['Body'].read()")
        assert self.web("/api/v1/content/home/admin/note") == "a note"
        assert self.web(link + "?download") == "a note"

    def drive(self, home, *words):
        return self.site.dfs("drive", *words, XDG_CONFIG_HOME=str(home / "config"))


@contextmanager
def at_work(*steps):
    """Repeat each step until it fails, or the block ends. The list has how often each worked."""
    counts, stop = [0] * len(steps), threading.Event()

    def repeat(place):
        with suppress(OSError, RuntimeError, sqlite3.Error, subprocess.CalledProcessError):
            while not stop.is_set():
                steps[place](counts[place])
                counts[place] += 1

    threads = [threading.Thread(target=repeat, args=(place,)) for place in range(len(steps))]
    for thread in threads:
        thread.start()
    try:
        yield counts
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def insert(top, number):
    with closing(sqlite3.connect(top / "database")) as database, database:
        database.execute("create table if not exists rows (number, text)")
        database.execute("insert into rows values (?, randomblob(3000))", (number,))


def rows_in(top):
    with closing(sqlite3.connect(top / "database")) as database:
        assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
        return [number for (number,) in database.execute("select number from rows")]


def git(top, *words):
    done = subprocess.run([*GIT, "-C", top / "repository", *words], capture_output=True, check=True)
    return done.stdout.decode()


def commit(top, number):
    (top / "repository" / f"{number % 5}").write_bytes(os.urandom(30_000))
    git(top, "add", ".")
    git(top, "commit", "-m", str(number))


def has_arrived(source, mirror):
    (source.mount / "latest").write_text(text := os.urandom(8).hex())
    latest = mirror.mount / "latest"
    until(lambda: latest.exists() and latest.read_text() == text, PATIENCE_S)


def store_and_share(here):
    """Returns the path of a link."""
    here.s3("s3.create_bucket(Bucket='box')")
    here.s3("s3.put_object(Bucket='box', Key='early', Body=b'an object')")
    shared = json.loads(here.web("/api/v1/content/home/admin/note", "-X", "PUT", "-d", "a note"))
    json_body = "-H", "Content-Type: application/json", "-d", '{"link": true}'
    made = here.web(f"/api/v1/files/{shared['file_id']}/share", *json_body)
    return re.search(r"/s/[^\"]+", made)[0]


def switch_over_while_programs_write(a, b):
    rows = rows_in(b.mount)
    (b.mount / "closed").mkdir()
    with (
        open(b.mount / "open", "wb", buffering=0) as never_synced,
        at_work(
            lambda number: insert(b.mount, 10**6 + number),
            lambda _: never_synced.write(b"x"),
            lambda number: (b.mount / f"closed/{number}").write_text(str(number)),
        ) as counts,
    ):
        until(lambda: min(counts) > 5, PATIENCE_S)
        as_in_the_manual("Switching over as planned", a=b, b=a)
    assert (a.mount / "open").read_bytes() == b"x" * counts[1]
    assert all((a.mount / f"closed/{n}").read_text() == str(n) for n in range(counts[2]))
    assert len(rows_in(a.mount)) - len(rows) - counts[0] in (0, 1)  # the last commit may be refused
    b.dfs("sync", b.mount)  # it reports what a mount has lost


def falls_behind(b, there):
    with pytest.raises(RuntimeError, match="with its unit"):
        b.dfs("mirror", "follow", "--serve-for", "1")
    b.dfs("mirror", "follow", "--serve-for", "1s")
    b.dfs("mirror", "pause")
    until(lambda: "answer 503" in json.dumps(b.status()), PATIENCE_S)
    with pytest.raises(RuntimeError, match="503"):
        until(lambda: not there.web("/api/v1/content/home/admin/note"), PATIENCE_S)


@pytest.fixture
def start(tmp_path):
    """Takes the arguments of `two_sites`."""

    def started(*how):
        try:
            return stack.enter_context(two_sites.two_sites(tmp_path, *how))
        except Refused as refusal:
            pytest.skip(str(refusal))

    with ExitStack() as stack:
        yield started


def etags_of_new_bytes(programs, data):
    """Overwrite two files on the mount. Returns ETags: of the REST API, of S3, and its listing."""
    for path in ("home/admin/note", "s3/box/early"):
        (programs.site.mount / path).write_bytes(data)
    head = programs.web("/api/v1/content/home/admin/note", "--head")
    of_s3 = "s3.head_object(Bucket='box', Key='early'), *s3.list_objects(Bucket='box')['Contents']"
    return re.search(r'(?i)etag: "(.*)"', head)[1], *programs.s3(
        f"' '.join(one['ETag'] for one in ({of_s3}))"
    ).split()


@pytest.mark.long(
    covered_by="shards/test_mirror.py::test_etags_follow_the_forced_promotion_of_their_own_shard"
)
@pytest.mark.timeout(300)
def test_a_promoted_site_gives_no_etag_of_a_lost_version_to_other_bytes(start):
    a, b = start(0, math.inf, 0, "--masters=1", "--chunkservers=1")
    credentials = exported(a.up("--s3", "--web"))
    here = Programs(a, credentials, credentials)
    store_and_share(here)
    b.dfs("mirror", "follow")
    has_arrived(a, b)
    b.dfs("mirror", "pause")
    there = Programs(b, exported(b.up("--s3", "--web")), credentials)
    lost = etags_of_new_bytes(here, b"lost")
    as_in_the_manual("The source is lost", b=b)
    new = etags_of_new_bytes(there, b"kept")
    versions = [int(etags[0].split("-")[1], 16) for etags in (lost, new)]
    assert versions[1] - versions[0] == 1 << 48  # the file's own version is the same
    assert lost[1] == lost[2] != new[1] == new[2]
    path = "/api/v1/content/home/admin/note"
    assert there.web(path, "-H", f'If-None-Match: "{lost[0]}"') == "kept"
    assert there.web(path, "-H", f'If-Range: "{lost[0]}"', "-r", "2-") == "kept"
    with pytest.raises(RuntimeError, match="412"):
        there.web(path, "-H", f'If-Match: "{lost[0]}"', "-X", "PUT", "-d", "blind")
    there.web(path, "-H", f'If-Match: "{new[0]}"', "-X", "PUT", "-d", "seen")
    with pytest.raises(RuntimeError, match="has no mirror that could take over"):
        b.dfs("mirror", "demote")


@pytest.mark.long(
    covered_by=(
        "test_same_files.py",
        "shards/test_mirror.py::test_a_mirror_shows_all_shards_and_is_promoted",
    )
)
@pytest.mark.timeout(900)
def test_a_site_burns_down_comes_back_and_takes_over_again(start, tmp_path):
    a, b = start(100, 20, 0.01, "--masters=1")
    credentials = exported(a.up("--s3", "--web"))
    here = Programs(a, credentials, credentials)
    link = store_and_share(here)
    (a.mount / "repository").mkdir()
    git(a.mount, "init")
    laptop, folder = tmp_path / "laptop", tmp_path / "laptop/Drive"
    here.drive(laptop, "login", credentials["DFS_WEB_URL"], "--token", credentials["DFS_WEB_TOKEN"])
    here.drive(laptop, "add", folder)
    b.dfs("mirror", "follow")
    has_arrived(a, b)

    there = Programs(b, exported(b.up("--s3", "--web")), credentials)

    there.read_all(link)
    with pytest.raises(RuntimeError, match="read-only"):
        there.s3("s3.put_object(Bucket='box', Key='late', Body=b'')")
    with pytest.raises(OSError, match="Read-only file system"):
        (b.mount / "latest").write_text("at the mirror")

    def sync(number):
        (folder / str(number)).write_text(str(number))
        here.drive(laptop, "run", "--once")

    steps = (
        lambda number: insert(a.mount, number),
        lambda number: commit(a.mount, number),
        lambda number: here.s3(f"s3.put_object(Bucket='box', Key='{number}', Body=b'x' * 99999)"),
        sync,
    )
    with at_work(*steps) as counts:
        until(lambda: min(counts) > 1, PATIENCE_S)
        safe = list(counts)
        has_arrived(a, b)
        a.destroy()
    a.unmount()  # after the programs have stopped, or they could write into the bare mount point
    as_in_the_manual("The source is lost", b=b)
    rows = rows_in(b.mount)
    assert rows == list(range(len(rows)))
    assert safe[0] <= len(rows) <= counts[0] + 1
    git(b.mount, "fsck", "--full")
    assert len(git(b.mount, "log", "--oneline").splitlines()) >= safe[1]
    there.read_all(link)
    assert (
        there.s3(f"s3.head_object(Bucket='box', Key='{safe[2] - 1}')['ContentLength']") == "99999"
    )
    there.s3("s3.put_object(Bucket='box', Key='late', Body=b'written at b')")

    a.up()
    until(lambda: "MIRROR_SPLIT" in json.dumps(a.status()), PATIENCE_S)
    as_in_the_manual("Failing back", a=a)
    has_arrived(b, a)
    assert len(list((a.mount / ".snapshots").glob("split-*"))) == 2
    switch_over_while_programs_write(a, b)
    here.read_all(link)
    assert "written at b" in here.s3("s3.get_object(Bucket='box', Key='late')['Body'].read()")
    here.drive(laptop, "run", "--once")
    on_laptop = {path.name for path in folder.iterdir() if path.name.isdigit()}
    assert on_laptop >= {str(number) for number in range(safe[3])}
    assert on_laptop <= {path.name for path in (a.mount / "home/admin").iterdir()}
    has_arrived(a, b)
    assert "equal" in b.dfs("mirror", "verify", "--deep")
    for site in (a, b):
        site.dfs("fsck")
    falls_behind(b, there)
