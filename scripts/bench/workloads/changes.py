"""Small changes of disk images, logs and a database: fresh, after a snapshot, or packed.

By default dfs takes a snapshot each night and packs what is a day old, so such files meet these
states every morning. Only first changes are slower, so each run has new files, and a new mount. The
peers take no snapshot and pack nothing.
"""

import os
import random
import shutil
import sqlite3
import tempfile
from contextlib import closing, nullcontext
from functools import partial
from pathlib import Path

from dfs.cli.workloads import SMALL_BYTES, overwrite_at_random
from workloads.commits import LINE
from workloads.lines import LINES
from workloads.place import Place, Results, Sizes, sync

MIB = 1 << 20
LOG_BYTES = 200_000
ROWS_PER_UPDATE = 5
ROW_TEXT = "hex(randomblob(400))"


def changes(state: str, place: Place, sizes: Sizes) -> Results:
    """`state` is one of `lines.STATES`."""
    # The file, what makes it, what changes it, and how often.
    kinds = [
        ("image", write_image, overwrite_at_random, sizes.overwrites),
        ("synced-image", write_image, overwrite_synced, sizes.synced_overwrites),
        ("logs", write_logs, append_to_logs, sizes.logs),
        ("database", write_database, update_rows, sizes.updates),
    ]
    by_line = zip(LINES[f"changes-{state}"], kinds, strict=True)
    wanted = {what: kind for what, kind in by_line if place.wants(what)}
    for name, write, _, _ in wanted.values():
        write(place.here / name, sizes)
    for path in place.here.rglob("*"):
        sync(path)
    place.remount()
    if state == "packed":
        place.pack(place.here)
    results = {}
    with place.snapshot() if state == "snapshotted" else nullcontext():
        place.flush()
        for what, (name, _, change, count) in wanted.items():
            work = partial(change, place.here / name, range(count))
            results[what] = count / place.timed(what, work, count)
    return results


def digits(length_bytes: int) -> bytes:
    """Data that compresses to half, and has no duplicates."""
    return os.urandom(length_bytes // 2).hex().encode()


def write_image(path: Path, sizes: Sizes) -> None:
    with open(path, "wb") as file:
        file.writelines(digits(MIB) for _ in range(sizes.image_mib))


def write_logs(folder: Path, sizes: Sizes) -> None:
    folder.mkdir()
    for number in range(sizes.logs):
        (folder / str(number)).write_bytes(digits(LOG_BYTES))


def write_database(path: Path, sizes: Sizes) -> None:
    """It is filled on the local disk, which is faster."""
    with tempfile.NamedTemporaryFile() as local:
        with closing(sqlite3.connect(local.name)) as database, database:
            database.execute("create table notes (id integer primary key, text)")
            ids = zip(range(sizes.rows))
            database.executemany(f"insert into notes values (?, {ROW_TEXT})", ids)
        shutil.copyfile(local.name, path)


def overwrite_synced(path: Path, turns: range) -> None:
    data = os.urandom(SMALL_BYTES)
    offsets = range(0, path.stat().st_size, SMALL_BYTES)
    with open(os.open(path, os.O_RDWR | os.O_DSYNC), "r+b", buffering=0) as file:
        for offset in random.Random(1).choices(offsets, k=len(turns)):
            os.pwrite(file.fileno(), data, offset)


def append_to_logs(folder: Path, turns: range) -> None:
    for number in turns:
        with open(folder / str(number), "ab", buffering=0) as file:
            file.write(LINE)
            os.fsync(file.fileno())


def update_rows(path: Path, turns: range) -> None:
    chance = random.Random(1)
    with closing(sqlite3.connect(path)) as database:
        (last_id,) = database.execute("select max(id) from notes").fetchone()
        for _ in turns:
            ids = zip(chance.choices(range(last_id + 1), k=ROWS_PER_UPDATE))
            with database:
                database.executemany(f"update notes set text = {ROW_TEXT} where id = ?", ids)
