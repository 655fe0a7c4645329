"""`dfs cache`, beside a program that uses the same directory through the library."""

import random
from pathlib import Path

import pytest

from dfs import connect
from dfs.config import ENVIRONMENT_VARIABLE
from tests.cli.conftest import Dfs
from tests.conftest import ExpectedLogs
from tests.waiting import until

DATA = random.Random(1).randbytes(300_000)


def read(fs, path: str) -> bytes:
    with fs.open(path, "rb") as file:
        return file.read()


@pytest.fixture
def config(dfs: Dfs, cluster: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "client.toml"
    lines = 'cache_dir = "cache"\ncache_dir_bytes = "16M"\nlimits.local_replicas = 0\n'
    lines += "limits.cache_dir_timeout_s = 60\n"  # a busy machine must not turn a hit into a miss
    path.write_text(lines + (cluster / "client.toml").read_text())
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(path))
    return path


def test_warm_status_and_clear_beside_a_running_client(dfs: Dfs, config: Path) -> None:
    assert dfs.ok("cache", "clear") == []
    assert not (config.parent / "cache").exists()
    assert dfs.json("cache", "status")["used_bytes"] == 0
    dfs.ok("mkdir", ":/below")
    for name in (":/a", ":/below/b"):
        dfs.write(name, DATA)
    dfs.ok("cache", "warm", ":")
    assert dfs.out == b"2 files, 586K: 586K added\n"
    with connect(config) as fs:
        assert read(fs, dfs.path(":/a")) == DATA
        until(lambda: dfs.json("cache", "status")["hit_bytes"] == len(DATA), 30)
        assert dfs.ok("cache", "warm", ":/a") == ["1 file, 293K: 0B added"]
        assert "(50% of what was read)" in dfs.ok("cache", "status")[2]
        dfs.ok("cache", "clear")
        assert DATA[:100] not in (config.parent / "cache/blocks.1").read_bytes()
        assert read(fs, dfs.path(":/below/b")) == DATA
    status = dfs.json("cache", "status")
    assert (status["hit_bytes"], status["miss_bytes"]) == (0, len(DATA))

    assert dfs("cache", "warm", ":/missing", ":/a") != 0
    assert "No such file" in dfs.err
    dfs.write(":/large", DATA * 60)
    assert dfs("cache", "warm", ":/large") == 1
    assert "the cache is full" in dfs.err


def test_an_unusable_directory_fails_the_commands_and_no_read(
    dfs: Dfs, config: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("nothing is added to the disk cache")
    (config.parent / "cache").touch()
    dfs.write(":/a", DATA)
    for words in (("warm", ":"), ("status",), ("clear",)):
        until(lambda words=words: dfs("cache", *words) == 1 and "Not a directory" in dfs.err, 30)
    assert (dfs("cat", ":/a"), dfs.out) == (0, DATA)


def test_status_names_a_directory_that_no_client_could_use(dfs: Dfs, config: Path) -> None:
    (config.parent / "cache/other").mkdir(parents=True)
    (config.parent / "cache").chmod(0o755)
    assert dfs("cache", "status") == 1
    assert "open to other users" in dfs.err


def test_mistakes_in_the_configuration_are_named(dfs: Dfs, config: Path, cluster: Path) -> None:
    assert dfs("cache", "status", "--config", cluster / "client.toml") != 0
    assert "names no cache" in dfs.err
    config.write_text(config.read_text().replace('"16M"', "100"))
    assert dfs("cache", "status") != 0
    assert 'cache_dir_bytes: expected a size from "16M"' in dfs.err
