"""Exact search in the library and as a command, with a real search process."""

import asyncio
import errno
import json
import os
import re
from datetime import UTC, datetime, timedelta

import pytest

import dfs
from dfs.cli import main
from tests.library.conftest import put
from tests.waiting import until

pytestmark = pytest.mark.mount
MANY = 1010
ODD = os.fsdecode(b"/searched/odd \xff%20")
TAGS = {"a=b\\": "é +", "empty": ""}


@pytest.fixture(scope="module", autouse=True)
def _files(site, cluster_fs, tmp_path_factory):
    local = tmp_path_factory.mktemp("searched")
    local.chmod(0o755)
    for number in range(MANY):
        (local / f"file-{number}").touch()
    assert main.run(["put", "-r", str(local), "/searched", "--config", site.config]) == 0
    put(cluster_fs, ODD, b"a walrus")
    cluster_fs.setxattr(ODD, "user.raw", b"\xff")

    def is_indexed():
        first = cluster_fs.search("/searched")
        last = cluster_fs.search("/searched", cursor=first.cursor)
        has_all = first.cursor and len(first.entries + last.entries) == MANY + 1
        return has_all and last.complete and cluster_fs.search(metadata={"raw": None}).entries

    until(is_indexed, 90)


@pytest.fixture(autouse=True)
def _busy(expected_logs):
    expected_logs("did not answer .* in time|session not kept alive")


def test_pages_go_beyond_a_thousand_hits(fs):
    first = fs.search("/searched", max_size=0)
    last = fs.search("/searched", max_size=0, cursor=first.cursor)
    names = sorted(one.name for one in first.entries + last.entries)
    assert (names, last.cursor) == (sorted(f"file-{number}" for number in range(MANY)), None)


def test_each_filter_counts(fs):
    stat, now, hour = fs.stat(ODD), datetime.now(UTC), timedelta(hours=1)
    fitting_and_not = {
        "words": ("walrus", "narwhal"),
        "metadata": ({"raw": b"\xff"}, {"raw": ""}),
        "tags": ({}, {"raw": None}),
        "min_size": (8, 9),
        "max_size": (9, 0),
        "since": (now - hour, now + hour),
        "before": (datetime.now() + hour, now - hour),
        "owner": (stat.uid, stat.uid + 1),
        "kind": ("file", "folder"),
    }
    [entry] = fs.search("/searched", **{k: both[0] for k, both in fitting_and_not.items()}).entries
    assert (entry.path, entry.stat.inode) == (ODD, stat.inode)
    for name, (_, value) in fitting_and_not.items():
        assert not fs.search("/searched", **{"words": "walrus", name: value}).entries, name


@pytest.mark.skipif(os.geteuid() != 0, reason="only root writes S3's record")
def test_tags_are_found_under_asyncio(site, backend, cluster_fs, here):
    put(cluster_fs, f"{here}/a")
    cluster_fs.setxattr(f"{here}/a", "trusted.s3", json.dumps({"tags": TAGS}).encode())
    until(lambda: cluster_fs.search(here, tags=TAGS).entries, 60)

    async def search():
        async with dfs.aio.connect(*site.options(backend).values()) as fs:
            return await fs.search(here, tags=TAGS)

    assert [one.name for one in asyncio.run(search()).entries] == ["a"]


def test_errors_are_the_same_for_both_backends(fs):
    cursor = fs.search("/searched", limit=1).cursor
    for arguments, number in (
        ({"path": "/missing"}, errno.ENOENT),
        ({"path": ODD}, errno.ENOTDIR),
        ({"cursor": "x"}, errno.EINVAL),
        ({"cursor": cursor}, errno.ESTALE),
        ({"owner": "no such\0person"}, errno.EINVAL),
        ({"min_size": "5M"}, errno.EINVAL),
        ({"limit": -1}, errno.EINVAL),
        ({"tags": {"": "a"}}, errno.EINVAL),
    ):
        with pytest.raises(OSError, match=rf"Errno {number}\b"):
            fs.search(**arguments)
    for arguments in ({"tags": ["a=b"]}, {"tags": {"year": 2026}}, {"since": 1.5}, {"limit": 2.5}):
        with pytest.raises(TypeError):
            fs.search(**arguments)


def test_snapshots_are_refused(cluster_fs):
    with pytest.raises(OSError, match="snapshots cannot be searched"):
        cluster_fs.search("/.snapshots")


def test_the_command_prints_all_hits(site, capfd):
    def run(*words, code=0):
        found = main.run(["search", *words, "--in", "/searched", "--config", site.config])
        out, err = capfd.readouterr()
        assert found == code, err
        return err if code else out

    assert len(set(run("--max-size", "0").splitlines())) == MANY
    assert len(run("file").splitlines()) == 200
    assert len(run("file", "--limit", "1003").splitlines()) == 1003
    [hit] = json.loads(run("walrus", "--meta", "raw", "--owner", str(os.geteuid()), "--json"))
    assert (hit["path"], hit["snippet"], hit["size_bytes"]) == (ODD, "a walrus", 8)
    assert run("--tag", "raw", code=1) == ""
    assert re.fullmatch(r"'1d' is [\d: -]+ \S+\n", run("--before", "1d", code=1))
    assert "Give words" in run(code=2)
    assert "no size" in run("--min-size", "big", code=2)
    assert "is empty" in run("--tag", "=a", code=2)
