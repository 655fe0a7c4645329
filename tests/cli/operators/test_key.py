"""`dfs key list`: what is shown, and on a real cluster."""

import os

from dfs import config
from dfs.cli.operators.key import ServerKeys, report
from dfs.config.key_file import fingerprint
from dfs.net.rpc.key_report import Keys, ProvenKey
from tests.cli.conftest import Dfs

OLD, NEW = "5b0c7a91", "e2f41d08"


def test_each_server_and_the_clients_of_each_machine_have_a_line() -> None:
    connections = (
        ProvenKey("client", 0, "10.0.0.9:40001", NEW, True),
        ProvenKey("client", 0, "10.0.0.9:40002", NEW, True),
        ProvenKey("client", 0, "10.0.0.8:40001", OLD, True),
        ProvenKey("cli", 812, "10.0.0.9:40003", OLD, True),
    )
    told = [
        ServerKeys("master", 1, "10.0.0.1:7001", Keys((NEW, OLD), connections)),
        ServerKeys("chunkserver", 2, "10.0.0.4:7002", Keys((OLD,), connections)),
        ServerKeys("chunkserver", 3, "10.0.0.5:7002", None, "no answer in time"),
    ]
    assert [line.split() for line in report(told)[1:]] == [
        ["master", "1", "10.0.0.1:7001", NEW, NEW, OLD],
        ["chunkserver", "2", "10.0.0.4:7002", OLD, OLD],
        ["chunkserver", "3", "10.0.0.5:7002", "?", "?"],
        ["clients", "10.0.0.8", OLD],
        ["clients", "10.0.0.9", NEW],
    ]


def test_every_server_of_a_cluster_tells(dfs: Dfs) -> None:
    settings = config.load(config.Client, os.environ[config.ENVIRONMENT_VARIABLE])
    key = fingerprint(config.load_key(settings.key_file))
    told = dfs.json("key", "list")
    assert [(each["role"], each["id"]) for each in told] == [
        ("master", 1),
        *(("chunkserver", number) for number in (1, 2, 3)),
    ]
    assert all((each["proves"], each["accepts"]) == (key, [key]) for each in told)
    assert len(dfs.ok("key", "list")) >= 5


def test_without_a_cluster_there_is_one_line(dfs: Dfs) -> None:
    assert dfs("key", "list", "--config", "/nonexistent") == 2
    assert len(dfs.err.splitlines()) == 1
