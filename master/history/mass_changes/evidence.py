"""Finds what has become of suspects: first their names and rows, and then samples of their data.

It reads chunks without a lease, so no writer waits for it. A file that is written meanwhile is a
suspect again. Only documents and their successors are read, and never a database.
"""

import stat
from collections.abc import Iterable, Sequence
from itertools import islice

from dfs.client import Client
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.reader import ChunkReader
from dfs.layout import CHUNK_BYTES
from dfs.rules.damage.formats import Sample, ranges
from dfs.rules.damage.mass_changes import Fate, Named, Successors
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Inode, decode_entry, key, key_number, range_of
from dfs.rules.namespace.rights import S3_RECORD
from dfs.rules.namespace.tables import DENTRIES, XATTRS, Readable
from master.history.mass_changes.suspects import (
    Actor,
    Name,
    Suspect,
    inline_data,
    inode_at,
    size_of,
)
from master.history.places import is_visible
from master.shared import Shared
from master.state import trash
from master.state.files import name_index

UNPAIRED_S = 600.0  # for so long after a document's removal, a new file may stand in for it
CLOCKS_DIFFER_NS = 10 * 10**9  # a client gives a file its birth time, and commits it later
SEARCHED_MAX = 200_000  # entries that are read to find names without the index
PAGE, PAUSE_S = 1000, 0.02


def pair_removals(tables: Readable, actor: Actor, now_s: float) -> None:
    """Make suspects of the new files that stand in for removed documents."""
    inodes = {name: inode for name in actor.added if (inode := inode_at(tables, *name))}
    successors = Successors(Named(*name, size_of(tables, inode)) for name, inode in inodes.items())
    folders, removed = {folder for folder, _ in inodes}, list(actor.removed)
    actor.removed.clear()
    for suspect in removed:
        assert suspect.name is not None
        size_bytes = _lost_bytes(tables, suspect.name) if suspect.name[0] in folders else 0
        if inode_at(tables, *suspect.name):
            continue  # the file that has its name is a suspect
        if found := successors.take(Named(*suspect.name, size_bytes)):
            name = found.folder, found.name
            original = suspect.name[1]
            actor.add(
                inodes.pop(name), suspect._replace(name=name, original=original, changed_s=now_s)
            )
        elif now_s - suspect.changed_s < UNPAIRED_S:
            actor.removed.append(suspect)
    actor.added.clear()
    actor.added.extend(inodes)


def _lost_bytes(tables: Readable, name: Name) -> int:
    """Return the size of the last file that the trash has of that name, or 0."""
    losses = trash.of_name(tables, *name)
    return size_of(tables, losses[-1][1].inode) if losses else 0


async def find_names(shared: Shared, inodes: Sequence[int], near: Iterable[int]) -> dict[int, Name]:
    """Return names of these files. Without the index, the directories in `near` are read first."""
    tables = shared.tables
    if not inodes or name_index.is_whole(tables):
        return {one: name for one in inodes for name in name_index.names_of(tables, one, 1)}
    wanted, found, steps = frozenset(inodes), dict[int, Name](), 0
    for directory in (*islice(near, SEARCHED_MAX // 2), 0):
        start, end = range_of(directory) if directory else (key(0), b"\xff")
        while start:
            page = list(islice(tables.scan(DENTRIES, start, end), PAGE))
            for at, entry in page:
                if (inode := decode_entry(entry)[0]) in wanted:
                    found[inode] = key_number(at), at[8:]
            start = page[-1][0] + b"\0" if len(page) == PAGE else b""
            before, steps = steps, steps + 1 + len(page)
            if len(found) == len(wanted) or steps >= SEARCHED_MAX:
                return found
            if steps // PAGE > before // PAGE:
                await shared.env.clock.sleep(PAUSE_S)
    return found


def judged_file(tables: Readable, inode: int, name: Name) -> Inode | None:
    """Return the file if it counts. What the S3 gateway has encrypted is noise by design."""
    file = find_inode(tables, inode)
    if file is None or not file.nlink or not stat.S_ISREG(file.mode):
        return None
    is_sealed = b'"sealed"' in (tables.get(XATTRS, key(inode) + S3_RECORD) or b"")
    return file if not is_sealed and is_visible(tables, *name) else None


def fate_of(tables: Readable, file: Inode, suspect: Suspect) -> Fate:
    assert suspect.name is not None
    directory, name = suspect.name
    original, old_bytes = suspect.original or name, suspect.old_bytes
    is_new = file.btime_ns >= suspect.at_ns - CLOCKS_DIFFER_NS
    if is_new and not old_bytes and not file.extents and original == name:
        old_bytes = _lost_bytes(tables, (directory, name))  # it was removed and made anew
    return Fate(original, name, old_bytes)


def stored_sample(tables: Readable, file: Inode) -> Sample | None:
    """Return the sample of a file that has no chunks."""
    if file.extents:
        return None
    data = inline_data(tables, file.number) or b""
    parts = (data[at : at + length].ljust(length, b"\0") for at, length in ranges(file.size_bytes))
    return Sample(file.size_bytes, *parts)


async def read_sample(client: Client, file: Inode) -> Sample:
    """Raises Failure."""
    locations = ChunkLocations(client.shared, file.number, file.size_bytes)
    reader = ChunkReader(client.shared, locations)
    try:
        parts = [await _read(reader, *part) for part in ranges(file.size_bytes)]
    finally:
        reader.leave()
    return Sample(file.size_bytes, *parts)


async def _read(reader: ChunkReader, offset: int, length_bytes: int) -> bytes:
    data = b""
    while len(data) < length_bytes:
        index, start = divmod(offset + len(data), CHUNK_BYTES)
        data += await reader.read(index, start, min(length_bytes - len(data), CHUNK_BYTES - start))
    return data
