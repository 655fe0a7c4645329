"""Data that another version of dfs has stored: it is read as it was written, or left alone."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from chunkserver.disk.store import Store
from dfs.config import Master
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.rules.levels import HIGHEST
from dfs.runtime.real import RealEnv
from master.backup import actions, refounding
from master.backup import format as dump
from master.backup.dumps import reading
from master.backup.opening import open_store
from tests.chunkserver.cluster import chunkserver_config
from tests.drive.laptops import Laptop, files_below
from tests.local.driver import Local
from tests.marks import always
from tests.stored.cluster import (
    ANSWERS,
    DUMP,
    FACTS,
    HOME,
    LOGIN,
    SERVERS,
    SNAPSHOTS,
    all_facts,
    unpack,
    web_api,
)
from tests.support.stored_files import files

UNKNOWN = "f1cdf44"  # its formats are older than the first release
KNOWN = (
    "a64cc6b",
    "3aaf5fb2",
    "07e69c4f",
    "d035de81",
    "af3eaa97",
    "5ecd03a9",
    "7e270b2d",
    "3c32ec70",
    "2d3aa8b7",
    "3009a548",
    "e21d43be",
    "d2be394d",
    "5612b385",
    "79221a39",
    "5c1be7c0",
    "ffe11a7f",
    "030e946e",
    "251c461a",
    "931cfc02",
    "45c6e238",
    "d6973cec",
)


@pytest.fixture
def root(tmp_path: Path) -> Path:
    unpack(UNKNOWN, tmp_path)
    return tmp_path


def chunkserver(root: Path) -> None:
    made = chunkserver_config(1, "here:1", (str(root / "chunkserver-1"),), "master:1")
    trio.run(Store(RealEnv("one"), replace(made, cluster="local"), "here:1").start)


def config(root: Path, directory: str = "master-1") -> Master:
    return Master("local", 1, "127.0.0.1:1", str(root / directory), "", {"1": "127.0.0.1:1"})


def master(root: Path) -> None:
    open_store(RealEnv("one"), config(root))


def recovering(root: Path) -> None:
    trio.run(refounding.recover, RealEnv("one"), config(root))


def dumping(root: Path) -> None:
    trio.run(actions.dump_offline, RealEnv("one"), config(root), str(root / "new.dump"))


def reading_a_dump(root: Path) -> None:
    with reading(RealEnv("one").disk, str(root / DUMP)) as (reader, _):
        dump.verify(reader)


def loading_a_dump(root: Path) -> None:
    trio.run(refounding.load, RealEnv("one"), config(root, "new"), str(root / DUMP))


STARTS = (chunkserver, master)
USES = (*STARTS, recovering, dumping, reading_a_dump, loading_a_dump)


@pytest.mark.parametrize("use", USES, ids=lambda use: use.__name__)
def test_what_another_version_wrote_is_refused_and_left_as_it_is(
    root: Path, use: Callable[[Path], None]
) -> None:
    before = files(root)
    with pytest.raises(Failure, match="was written by another version of dfs") as caught:
        use(root)
    assert caught.value.code is Code.CONFIG
    assert str(root) in caught.value.message
    remedy = f"`dfs upgrade {root}" if use in STARTS else "Start the version that wrote it"
    assert remedy in caught.value.message
    assert "\n" not in caught.value.message
    assert files(root) == before


@pytest.fixture
def local(tmp_path: Path) -> Iterator[Local]:
    made = Local(tmp_path)
    yield made
    made("down", "--purge", "--yes")


@pytest.mark.mount
def test_a_local_cluster_of_another_version_is_not_started(local: Local) -> None:
    unpack(UNKNOWN, local.root)
    before = files(local.root)
    done = local("up", *SERVERS)
    assert done.returncode != 0
    last = done.stderr.splitlines()[-1]
    assert "was written by another version of dfs" in last
    assert f"`dfs upgrade {local.root}`" in last
    after = files(local.root)
    assert {name: after[name] for name in before} == before


@pytest.mark.mount
@pytest.mark.parametrize(
    "version", always(KNOWN, "a64cc6b", "d035de81", "d2be394d", "251c461a", "d6973cec")
)
def test_what_an_earlier_release_wrote_is_read_as_it_was(local: Local, version: str) -> None:
    unpack(version, local.root)
    local.ok("up", *SERVERS, "--mount", local.mount)
    local.until(lambda: told(local, "status", "--json")["leader"]["level"] == HIGHEST)
    stored = json.loads((local.root / FACTS).read_text())
    assert all_facts(local.mount) == stored
    (local.mount / "small").write_bytes(b"changed")
    assert (local.mount / "small").read_bytes() == b"changed"
    with (local.mount / "d/e/large").open("r+b") as file:  # clones and snapshots share its chunk
        file.write(b"changed")
        os.fsync(file.fileno())
    changed = [path for path, about in all_facts(local.mount).items() if about != stored[path]]
    assert changed == ["d/e/large", "second name", "small"]
    words = ("-m", "dfs.cli.main", "--config", str(local.root / "client.toml"), "fsck", "--deep")
    checked = subprocess.run([sys.executable, *words], capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout + checked.stderr
    assert not list((local.root / "chunkserver-1" / "quarantine").iterdir())


def told(local: Local, *words: str) -> Any:
    """What a command prints as JSON."""
    done = local.dfs("--config", local.root / "client.toml", *words)
    assert done.returncode == 0, done.stderr
    is_lines = words[0] == "changes"
    return list(map(json.loads, done.stdout.splitlines())) if is_lines else json.loads(done.stdout)


def without_new_fields(now: list[dict[str, Any]], then: list[dict[str, Any]]) -> object:
    return [{key: new[key] for key in old} for new, old in zip(now, then, strict=True)]


@pytest.mark.mount
def test_snapshots_feed_and_token_of_the_release_before_sync_clients_go_on(
    local: Local, tmp_path: Path
) -> None:
    unpack("af3eaa97", local.root)
    then, login = (json.loads((local.root / name).read_text()) for name in (ANSWERS, LOGIN))
    local.ok("up", *SERVERS, "--mount", local.mount)
    local.until(lambda: told(local, "status", "--json")["leader"]["level"] == HIGHEST)

    old = told(local, "snapshot", "list", "--json")
    added = {"cursor": None, "erased_ns": None, "occasion": None}
    assert old == [one | added for one in then["snapshots"]]
    assert told(local, "snapshot", "diff", *SNAPSHOTS, "--json") == then["diff"]
    for _ in range(2):  # the first one has the index of names made
        changes = told(local, "changes", "/", "--since", then["cursor"])
        assert without_new_fields(changes, then["changes"]) == then["changes"]

    (url,) = re.findall(r"DFS_WEB_URL=(\S+)", local.ok("up", "--web"))
    laptop, home = (
        Laptop(tmp_path / "laptop", (url, login["token"])).begin("one"),
        local.mount / HOME,
    )
    laptop.ok("run", "--once")
    assert laptop.files() == files_below(home) != {}
    with (laptop.folder / "packed").open("r+b") as file:
        file.write(b"changed")
    (home / "new").write_bytes(b"new")
    assert local.dfs("sync", local.mount).returncode == 0
    laptop.ok("run", "--once")
    assert laptop.files() == files_below(home)
    assert [data[:7] for _, data in sorted(laptop.files().items())] == [b"new", b"changed"]

    new = told(local, "snapshot", "create", "third", "--json")
    assert new["cursor"].partition("-")[0] == then["cursor"].partition("-")[0]
    words = SNAPSHOTS[0], "third", "--path", f"/{HOME}/packed", "--ranges", "--json"
    (changed,) = told(local, "snapshot", "diff", *words)
    assert (changed["how"], changed["ranges"]) == ("changed", [[0, BLOCK_BYTES]])
    assert local.dfs("--config", local.root / "client.toml", "fsck", "--deep").returncode == 0


@pytest.mark.mount
def test_links_and_comments_of_the_release_before_identities_follow_their_file(local):
    unpack("2d3aa8b7", local.root)
    call = web_api(local.root, local.ok("up", *SERVERS, "--web", "--mount", local.mount))
    own = local.mount / ".dfs-s3"
    documents = [*own.glob("shares/[!.]*"), *own.glob("anchors/[!.]*")]
    local.until(lambda: sum("identity" in one.read_text() for one in documents) == 2)
    (local.mount / HOME / "offer").rename(local.mount / HOME / "final")
    id = call("PUT", f"/content/{HOME}/final", body=b"third")["file_id"]
    assert [one["file"]["file_id"] for one in call("GET", "/shares")["given"]] == [id]
    assert len(call("GET", f"/files/{id}/comments")["comments"]) == 1
    named = "user", "set", call("GET", "/me")["name"], "--full-name=李明"
    local.until(lambda: local.dfs("--config", local.root / "client.toml", *named).returncode == 0)
    assert call("GET", "/me")["full_name"] == "李明"
    call("PUT", f"/files/{id}/favourite")
    assert call("GET", f"/marks?ids={id}")["marks"][id] == {"is_favourite": True, "comments": 1}
    for words in (["audit", "verify"], ["fsck"]):
        assert local.dfs("--config", local.root / "client.toml", *words).returncode == 0
