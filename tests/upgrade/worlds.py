"""A simulated machine with the data of f1cdf44, and what is on it."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from dfs.migrate import directories
from dfs.migrate.rows import OLD_TABLES
from dfs.runtime import Env, WriteBatch
from dfs.runtime.real import RealEnv
from tests.simulation.world import World
from tests.stored.cluster import unpack

RAFT_TABLES = ("journal", "raft", "members")
SERVERS = ("/master-1", "/chunkserver-1")
MAP_BYTES = 1 << 30

Files = dict[str, Any]  # path -> contents; of a state file its tables
Work = Callable[[Env], None]


def old_files(root: Path) -> Files:
    """The data that f1cdf44 made, by way of an empty directory."""
    unpack("f1cdf44", root)
    found: Files = {}
    for path in (path for name in SERVERS for path in (root / name[1:]).rglob("*")):
        if path.is_file() and path.name != "lock":
            at = f"/{path.relative_to(root)}"
            found[at] = tables(path) if path.suffix == ".mdb" else path.read_bytes()
    return found


def tables(path: Path) -> dict[str, dict[bytes, bytes]]:
    names = (*OLD_TABLES, *RAFT_TABLES)
    store = RealEnv("old").disk.open_key_value(str(path), names, MAP_BYTES)
    try:
        return {name: dict(store.scan(name)) for name in names}
    finally:
        store.close()


def world_with(files: Files) -> World:
    world = World(1)
    disk = world.env("node").disk
    for path, content in files.items():
        disk.make_directory(path.rpartition("/")[0])
        if isinstance(content, bytes):
            disk.write_file(path, content)
        else:
            store = disk.open_key_value(path, list(content), MAP_BYTES)
            store.write(WriteBatch({name: dict(rows) for name, rows in content.items()}))
            store.close()
    return world


def files(world: World) -> Files:
    found: Files = {}
    for path in world.disk("node").files("/"):
        inode = world.disk("node").inode(path)
        if inode.store is not None:
            found[path] = {name: dict(rows) for name, rows in inode.store.tables.items()}
        elif not path.endswith(("lock", ".tmp")):
            found[path] = inode.read_all()
    return found


def convert(env: Env) -> None:
    directories.convert(directories.claimed(env, SERVERS), lambda _: None)
