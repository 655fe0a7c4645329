"""Closes real files while every close fails, and prints what came of it as JSON.

`test_closing.py` runs this with `faulty.c` preloaded. The argument is the directory.
"""

import gc
import json
import os
import sys
from collections.abc import Callable
from contextlib import closing

from dfs.client.disk_cache.file import CacheFile
from dfs.runtime import File, WriteBatch
from dfs.runtime.real import RealDisk
from dfs.runtime.write_ahead_log import LoggedKeyValue

DISK, TOP = RealDisk(), sys.argv[-1]


def close_after(*steps: Callable[[File], object]) -> None:
    file = DISK.open(f"{TOP}/file", write=True, create=True)
    for step in steps:
        step(file)
    try:
        file.close()
    finally:
        other = os.open(os.devnull, os.O_RDONLY)  # gets the same number
        file.close()
        os.close(other)


def write(file: File) -> None:
    file.pwrite([b"data"], 0)


def sync(file: File) -> None:
    file.datasync()


def replace_file() -> None:
    DISK.make_directory(f"{TOP}/folder")
    DISK.write_file(f"{TOP}/folder/file", b"data")
    DISK.sync_file_system(TOP)
    assert DISK.read_file(f"{TOP}/folder/file") == b"data"


def open_store() -> LoggedKeyValue:
    file = DISK.open_key_value(f"{TOP}/state", ["table"], 1 << 20)
    return LoggedKeyValue(DISK, f"{TOP}/state", file, "table", lambda _: True, 1000)


def commit() -> None:
    with closing(open_store()) as store:
        store.write(WriteBatch({"table": {b"key": b"value"}}))
    with closing(open_store()) as store:
        assert store.get("table", b"key") == b"value"


def fill_cache() -> None:
    cache = CacheFile(DISK, f"{TOP}/cache")
    write(cache.file)
    del cache
    gc.collect()


WORK = {
    "written": lambda: close_after(write),
    "written again": lambda: close_after(write, sync, write),
    "truncated": lambda: close_after(lambda file: file.truncate(2)),
    "punched": lambda: close_after(lambda file: file.punch(0, 1)),
    "unchanged": close_after,
    "synced": lambda: close_after(write, sync),
    "replaced": replace_file,
    "store": commit,
    "cache": fill_cache,
}


def main() -> None:
    errors, before = {}, len(os.listdir("/proc/self/fd"))
    for name, work in WORK.items():
        try:
            work()
        except OSError as error:
            errors[name] = error.errno
    print(json.dumps({"errors": errors, "leaked": len(os.listdir("/proc/self/fd")) - before}))


if __name__ == "__main__":
    main()
