"""dfs: a distributed file system. `dfs.connect` and `dfs.aio` are its Python library.

    with dfs.connect("client.toml") as fs, fs.open("/a/b") as file:
        data = file.read()

The package also has the code that all processes share: the interfaces to the environment
(`runtime`), RPC (`net.rpc`), messages, the configuration, the cluster's client (`client`), the
gateways and the command line (`cli`). `master`, `chunkserver` and `fuse` import this package.
Nothing here imports them. The library is imported at its first use.
"""

from importlib import import_module

from dfs import fuse_finder

__version__ = "0.21.0"

_LAZY = {
    **dict.fromkeys(("connect", "FileSystem"), "dfs.library.blocking"),
    **dict.fromkeys(
        ("Change", "Changes", "Entry", "Matches", "Snapshot", "Stat", "Version"),
        "dfs.library.records",
    ),
}


def __getattr__(name: str) -> object:
    if name == "aio":
        return import_module("dfs.aio")
    if name not in _LAZY:
        raise AttributeError(f"module 'dfs' has no attribute {name!r}")
    return getattr(import_module(_LAZY[name]), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *_LAZY, "aio"})


fuse_finder.install()
