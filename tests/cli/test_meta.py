"""`dfs meta` on a running cluster: dumps that are whole, and what keeps them."""

import json
import os
from dataclasses import replace
from pathlib import Path

import pytest

from dfs.runtime.real import RealEnv
from master.backup import changes as backup_changes
from master.backup.dumps import reading
from tests.cli.conftest import Dfs
from tests.local.driver import Local

pytestmark = pytest.mark.mount


def test_a_dump_is_fetched_verified_and_like_the_state(dfs: Dfs, tmp_path: Path) -> None:
    dfs.write(":/file", b"some data")
    path = tmp_path / "dump"
    before = dfs.json("status")["masters"][0]["status"]  # earlier tests' inodes are being freed
    assert dfs("meta", "dump", path) == 0
    assert dfs.err.splitlines()[-1].startswith(f"{path}: state at ")
    assert dfs.err.splitlines()[-1].endswith(" verified")
    assert [p.name for p in tmp_path.iterdir()] == ["dump"]
    facts = dfs.json("meta", "check", path)
    status = dfs.json("status")["masters"][0]["status"]
    assert facts["cluster"] == "local"
    assert before["inodes"] >= facts["records"]["inodes"] >= status["inodes"]
    assert facts["members"] == [{"id": 1, "address": status["leader_address"]}]
    assert dfs.ok("meta", "check", path)[0] == f"{path} is sound."


def test_a_dump_can_go_through_a_pipe(dfs: Dfs, tmp_path: Path) -> None:
    assert dfs("meta", "dump", "-") == 0
    (tmp_path / "dump").write_bytes(dfs.out)
    assert dfs("meta", "check", tmp_path / "dump") == 0


def test_a_dump_does_not_replace_a_device(dfs: Dfs, tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "fifo")
    assert dfs("meta", "dump", tmp_path / "fifo") == 2
    assert f"{tmp_path}/fifo is no regular file" in dfs.err
    assert (tmp_path / "fifo").is_fifo()


def test_damage_is_told_in_one_line(dfs: Dfs, tmp_path: Path) -> None:
    path = tmp_path / "dump"
    assert dfs("meta", "dump", path) == 0
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)
    assert dfs("meta", "check", path) == 1
    assert len(dfs.err.splitlines()) == 1
    assert f"{path} is damaged" in dfs.err
    path.write_text("something else")
    assert dfs("meta", "check", path) == 2
    assert dfs("meta", "check", tmp_path / "nothing") == 1
    assert "No such file" in dfs.err


def test_dumps_are_listed_and_fetched_by_name(dfs: Dfs, tmp_path: Path) -> None:
    assert dfs("meta", "dump", tmp_path / "new") == 0
    (master,) = dfs.json("meta", "dumps")
    names = [about["name"] for about in master["dumps"]]
    asked = [name for name in names if name.startswith("asked-")][-1]
    assert dfs("meta", "dump", tmp_path / "again", "--snapshot", asked) == 2
    assert "is called `--name` now" in dfs.err
    assert dfs("meta", "dump", tmp_path / "named", "--name", asked) == 0
    assert (tmp_path / "named").read_bytes() == (tmp_path / "new").read_bytes()
    assert dfs("meta", "snapshots") == 2
    assert "is called `dumps` now" in dfs.err
    assert dfs("meta", "dump", tmp_path / "none", "--name", "snapshot-x.dump") == 2
    assert "has no dump" in dfs.err
    assert not (tmp_path / "none").exists()


def test_a_load_wants_an_empty_directory_and_somebody_who_says_yes(
    dfs: Dfs, cluster: Path, tmp_path: Path
) -> None:
    assert dfs("meta", "dump", tmp_path / "dump") == 0
    running = cluster / "master-1.toml"
    assert dfs("meta", "load", tmp_path / "dump", "--config", running, "--yes") == 2
    assert "stop master 1 first" in dfs.err
    text = running.read_text().replace(str(cluster / "master-1"), str(tmp_path / "data"))
    (tmp_path / "master.toml").write_text(text)
    assert dfs("meta", "load", tmp_path / "dump", "--config", tmp_path / "master.toml") == 2
    assert "--yes" in dfs.err
    assert not (tmp_path / "data").exists()


def test_what_was_loaded_can_be_dumped_without_any_master(
    dfs: Dfs, cluster: Path, tmp_path: Path
) -> None:
    assert dfs("meta", "dump", tmp_path / "dump") == 0
    text = (cluster / "master-1.toml").read_text()
    config = tmp_path / "master.toml"
    config.write_text(text.replace(str(cluster / "master-1"), str(tmp_path / "data")))
    driver = Local(tmp_path)  # processes of their own: each holds the directory's lock to its end
    loaded = driver.dfs("meta", "load", tmp_path / "dump", "--config", config, "-y")
    assert loaded.returncode == 0, loaded.stderr
    assert "dfs meta recovered" in loaded.stderr
    dumped = driver.dfs("meta", "dump", tmp_path / "second", "--offline", config)
    assert dumped.returncode == 0, dumped.stderr
    checked = driver.dfs("meta", "check", "--offline", config, "--json")
    assert checked.returncode == 0, checked.stderr
    before = dfs.json("meta", "check", tmp_path / "dump")
    after = dfs.json("meta", "check", tmp_path / "second")
    assert after["records"]["inodes"] == before["records"]["inodes"]
    assert after["lineage"] > before["lineage"] == 0
    assert json.loads(checked.stdout)["digest"] == after["digest"]
    recovered = driver.dfs("master", "recover", "--config", config, "--yes")
    assert recovered.returncode == 0, recovered.stderr
    checked = driver.dfs("meta", "check", "--offline", config, "--json")
    assert json.loads(checked.stdout)["lineage"] > after["lineage"]


def test_a_dump_is_checked_and_loaded_with_the_changes_beside_it(
    dfs: Dfs, cluster: Path, tmp_path: Path
) -> None:
    first = tmp_path / "snapshot-20240131T235959.123Z.dump"
    assert dfs("meta", "dump", first) == 0
    with reading(RealEnv("test").disk, str(first)) as (reader, _):
        header = reader.header
    later = replace(header, applied=header.applied + 7)
    changes = backup_changes.encoded(later, {}, since=header.applied, frame_bytes=4096)
    first.with_suffix(".000001-20240201T005959.456Z.changes").write_bytes(changes)
    assert dfs.json("meta", "check", first)["changes"]["applied"] == later.applied
    text = (cluster / "master-1.toml").read_text()
    for state, options in ((later, ()), (header, ("--without-changes",))):
        data, config = tmp_path / f"data-{state.applied}", tmp_path / "master.toml"
        config.write_text(text.replace(str(cluster / "master-1"), str(data)))
        loaded = Local(tmp_path).dfs("meta", "load", first, "--config", config, "-y", *options)
        assert f"loaded the state at {state.applied}:" in loaded.stderr


def test_without_a_recovery_there_is_nothing_to_end(dfs: Dfs) -> None:
    assert dfs.ok("meta", "recovered", "--yes") == ["no recovery is in progress"]


def test_a_running_master_cannot_be_recovered(dfs: Dfs, cluster: Path) -> None:
    assert dfs("master", "recover", "--config", cluster / "master-1.toml", "--yes") == 2
    assert "stop master 1 first" in dfs.err
