"""Processes can read the files that `dfs local up` writes, and users' changes to them stay."""

import os
from pathlib import Path

from dfs import config
from dfs.local import configure
from dfs.local.layout import CHUNKSERVER, MASTER, Member, Root
from dfs.local.state import State
from dfs.runtime.real import RealEnv

STATE = State("local", 20_000, 3, 2, metrics_port=20_050)


def written(directory: Path) -> Root:
    root = Root(str(directory / "a root"))
    configure.write_all(RealEnv("test"), root, STATE)
    return root


def test_each_process_reads_its_file(tmp_path: Path) -> None:
    root = written(tmp_path)
    client = config.load(config.Client, root.client_config)
    master = config.load(config.Master, root.config(Member(MASTER, 2)))
    server = config.load(config.Chunkserver, root.config(Member(CHUNKSERVER, 1)))
    assert client.masters == tuple(master.masters.values()) == server.masters
    assert master.masters["2"] == master.listen
    assert master.data_dir == root.data(Member(MASTER, 2))
    assert os.path.isdir(server.data_dirs[0])
    assert client.cluster == master.cluster == server.cluster
    assert master.metrics_listen == "127.0.0.1:20051"
    assert server.metrics_listen == configure.metrics_listen(root, STATE, Member(CHUNKSERVER, 1))
    assert server.metrics_listen == "127.0.0.1:20060"
    assert len(config.load_key(client.key_file)) >= config.KEY_MIN_BYTES


def test_the_key_is_the_users_alone_and_random(tmp_path: Path) -> None:
    one, other = written(tmp_path / "1"), written(tmp_path / "2")
    assert os.stat(one.key).st_mode & 0o777 == 0o600
    assert config.load_key(one.key) != config.load_key(other.key)


def test_what_a_person_changed_stays(tmp_path: Path) -> None:
    root = written(tmp_path)
    path, key = root.config(Member(MASTER, 1)), config.load_key(root.key)
    with open(path, "a") as file:
        file.write("[raft]\nheartbeat_s = 0.2\n")
    configure.write_all(RealEnv("test"), root, STATE)
    assert config.load(config.Master, path).raft.heartbeat_s == 0.2
    assert config.load_key(root.key) == key


def limits(root: Root, id: int) -> tuple[int, int]:
    found = config.load(config.Master, root.config(Member(MASTER, id))).limits
    return found.chunk_replicas, found.min_replicas


def test_more_servers_keep_more_copies_unless_a_person_said_how_many(tmp_path: Path) -> None:
    root, grown = Root(str(tmp_path)), State("local", 20_000, 2, 1)
    configure.write_all(RealEnv("test"), root, grown)
    path = Path(root.config(Member(MASTER, 2)))
    path.write_text(path.read_text().replace('chunk_replicas" = 1', 'chunk_replicas" = 4'))
    assert (limits(root, 1), limits(root, 2)) == ((1, 1), (4, 1))
    for before, now, expected in ((1, 2, (2, 2)), (2, 3, (3, 2))):
        grown.chunkservers = now
        assert Member(MASTER, 1) in configure.raise_replicas(root, before, grown)
        assert limits(root, 1) == expected
    assert limits(root, 2) == (4, 2)
    grown.chunkservers = 5
    assert configure.raise_replicas(root, 3, grown) == []


def test_a_cluster_that_has_grown_and_kept_few_copies_is_known(tmp_path: Path) -> None:
    """As an earlier `up` has left it."""
    for before, now, expected in ((1, 3, 1), (2, 3, 2), (1, 1, 1), (3, 5, 5)):
        root, grown = Root(str(tmp_path / f"{before} {now}")), State("local", 20_000, 1, now)
        assert configure.servers_reckoned_with(root, grown) == now  # no file says otherwise
        configure.write_all(RealEnv("test"), root, State("local", 20_000, 1, before))
        assert configure.servers_reckoned_with(root, grown) == expected


def test_few_copies_that_a_person_has_asked_for_are_no_sign_of_growth(tmp_path: Path) -> None:
    root, state = Root(str(tmp_path)), State("local", 20_000, 1, 3)
    configure.write_all(RealEnv("test"), root, state)
    path = Path(root.config(Member(MASTER, 1)))
    path.write_text(path.read_text() + "[limits]\nchunk_replicas = 2\n")
    assert configure.servers_reckoned_with(root, state) == 3
