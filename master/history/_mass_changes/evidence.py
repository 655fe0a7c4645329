"""Examines suspects: first their names and rows, and only then a few heads on the chunkservers.

A read recalls the writer's lease. So only documents are read, and never a database.
"""

from __future__ import annotations

import errno
import logging
import stat
from collections.abc import Iterable, Sequence
from itertools import islice

from dfs.client import Client
from dfs.errors import Failure, ignoring
from dfs.messages.common import ROOT
from dfs.namespace._mass_changes import HEAD_BYTES, is_document, is_noise
from dfs.namespace.queries import find_inode
from dfs.namespace.records import Extent, decode_entry, key, key2, key_number, range_of
from dfs.namespace.rights import S3_RECORD
from dfs.namespace.tables import DENTRIES, EXTENTS, XATTRS, Readable
from master.history._mass_changes.suspects import Name, Suspect, inode_at, small_head
from master.history._places import is_visible
from master.own_client import open_own_client
from master.shared import Shared
from master.state import name_index
from master.state.past import AsOf

log = logging.getLogger(__name__)

SAMPLES, PATIENCE_S = 8, 5.0
SEARCHED_MAX = 200_000  # entries that are read to find names without the index
PAGE, PAUSE_S = 1000, 0.02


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


def still_counts(tables: Readable, inode: int, suspect: Suspect, targets: Sequence[int]) -> bool:
    """Whether the rows leave a file suspect. `targets` are the snapshots of recent rewinds."""
    file = find_inode(tables, inode)
    if suspect.name is None or file is None or not file.nlink or not stat.S_ISREG(file.mode):
        return False
    directory, name = suspect.name
    if suspect.original:
        is_replaced = not inode_at(tables, directory, suspect.original)
        counts = is_replaced and inode_at(tables, directory, name) == inode
    else:
        counts = (
            is_document(name) and file.size_bytes >= HEAD_BYTES and _may_be_noise(tables, inode)
        )
    is_rewound = (_is_as_in(AsOf(tables, one), tables, inode, suspect.name) for one in targets)
    return counts and is_visible(tables, directory, name) and not any(is_rewound)


def _may_be_noise(tables: Readable, inode: int) -> bool:
    """What the S3 gateway has encrypted is noise by design, and does not count."""
    head = small_head(tables, inode)
    is_sealed = b'"sealed"' in (tables.get(XATTRS, key(inode) + S3_RECORD) or b"")
    return not is_sealed and (head is None or is_noise(head))


def _is_as_in(then: Readable, tables: Readable, inode: int, name: Name) -> bool:
    old = inode_at(then, *name)
    if old and old == inode and not is_document(name[1]):  # its contents may follow its name
        return True
    return bool(old) and _beginning(then, old) == _beginning(tables, inode)


def _beginning(tables: Readable, inode: int) -> int | bytes | None:
    extent = tables.get(EXTENTS, key2(inode, 0))
    return Extent.decode(extent).handle if extent else small_head(tables, inode)


async def noisy_among(shared: Shared, inodes: Sequence[int]) -> frozenset[int]:
    """Return those known to begin with noise. All are read only if one of a sample does."""
    noisy = set[int]()
    try:
        async with open_own_client(shared, "mass changes", PATIENCE_S) as client:
            sample = inodes[:: -(-len(inodes) // SAMPLES)]
            for place, inode in enumerate(dict.fromkeys((*sample, *inodes))):
                if place >= len(sample) and not noisy:
                    break
                if is_noise(await _head(client, inode)):
                    noisy.add(inode)
    except Failure as failure:
        log.info("%s: changed files are not examined: %s", shared.env.name, failure.message)
    return frozenset(noisy)


async def _head(client: Client, inode: int) -> bytes:
    with ignoring(errno.ENOENT):
        file = await client.open_file(inode, ROOT, write=False)
        try:
            return bytes(await file.read(0, HEAD_BYTES))
        finally:
            await file.close()
    return b""
