"""Finds files that an erasure does not take, but that may have its data (X10).

Copies that share no data, no history and no modification time with their original cannot be found.
"""

import stat
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from itertools import product

from dfs.layout import NAME_MAX_BYTES, ROOT_INODE
from dfs.messages.erasure import Reason, names_in
from dfs.rules.chunk import item_sets
from dfs.rules.namespace import restored_from
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.records import Extent, Inode, decode_blob, is_identity_key, key, key_number
from dfs.rules.namespace.tables import EXTENTS, INODES, SYMLINKS, XATTRS, Readable
from master.erasure.names import History, every_value, paced, paged
from master.erasure.selection import Selection
from master.state import trash
from master.state.chunks.chunkmap import find_chunk
from master.state.identities.records import Version, are_in_use, holder_of
from master.state.packs import pack_rows
from master.state.records import Chunk
from master.state.snapshots import past
from master.tables import SETTINGS


async def identities_of(tables: Readable, inodes: Collection[int]) -> set[int]:
    """Return the identities of which these inodes are or were versions."""
    found = set[int]()
    async for inode in paced(inodes if are_in_use(tables) else ()):
        async for at, value in every_value(tables, SYMLINKS, inode):
            if is_identity_key(at) and (version := Version.decode(value)):
                found.add(version.identity)
    return found


async def restorable_identities(history: History) -> set[int]:
    """Return those of deleted files of which a snapshot or the trash still has a version."""
    tables, found = history.tables, set[int]()
    if are_in_use(tables):
        async for at, value in every_value(tables, SYMLINKS):
            version = Version.decode(value) if is_identity_key(at) else None
            if version is None or past.is_named(tables, holder_of(tables, version.identity)):
                continue
            if not is_only_open(history, key_number(at)):
                found.add(version.identity)
    return found


async def add_related(history: History, selection: Selection, identities: set[int]) -> None:
    """Add such files to those that the selection keeps. It takes clones that never had a path."""
    tables = history.tables
    async for inode in paced(await sharing_data(tables, selection.taken)):
        if is_only_open(history, inode):
            selection.taken[inode] = None
        else:
            selection.kept.setdefault(inode, Reason.SHARES_DATA)
    versions = await _predecessors(history, selection) + await _with_identity(tables, identities)
    for inode in versions:
        if inode not in selection.taken:
            selection.kept.setdefault(inode, Reason.VERSION)


async def add_restored(tables: Readable, selection: Selection) -> None:
    """Add what was restored from an erased path to another one."""
    spots = (*selection.spots, *(name.spot for name in selection.earlier))
    origins = {restored_from.encode(*spot) async for spot in paced(spots)}
    async for at, value in every_value(tables, XATTRS):
        if at[8:] == restored_from.NAME:
            origin = bytes(decode_blob(value))
            if origin in origins or restored_from.holder_in(origin) in selection.taken:
                selection.kept.setdefault(key_number(at), Reason.VERSION)


def add_other_spellings(history: History, selection: Selection, paths: Iterable[bytes]) -> None:
    """Add what has had a path in another Unicode form. The web gateway takes both for one name."""
    for names in map(names_in, paths):
        found = [ROOT_INODE]
        for name in names:
            spots = product(found, _spellings(name))
            found = list({one.inode: None for spot in spots for one in history.names_at(*spot)})
        exact = set(history.directories_at(names))
        for inode in found:
            if inode not in exact and inode not in selection.taken:
                selection.kept.setdefault(inode, Reason.VERSION)


def _spellings(name: bytes) -> list[bytes]:
    text = name.decode(errors="surrogateescape")
    forms = text, unicodedata.normalize("NFC", text), unicodedata.normalize("NFD", text)
    encoded = (form.encode(errors="surrogateescape") for form in dict.fromkeys(forms))
    return [one for one in encoded if len(one) <= NAME_MAX_BYTES]


async def add_owned(history: History, selection: Selection, uid: int) -> None:
    """Add a person's other files to those that the selection keeps."""
    async for at, value in every_value(history.tables, INODES):
        inode = key_number(at)
        is_other = inode not in selection.taken and Inode.decode(inode, value).uid == uid
        if is_other and not is_only_open(history, inode):
            selection.kept.setdefault(inode, Reason.OWNED)


def is_only_open(history: History, inode: int) -> bool:
    """Whether it has no name at any time, like a reader's pin or a trash clone's original."""
    tables = history.tables
    rows = (value for _, value in past.values_of(tables, INODES, key(inode)))
    was_named = any(row is not None and Inode.links_of(row) for row in rows)
    return not (was_named or past.is_named(tables, inode) or trash.leads_to(tables, inode))


async def _predecessors(history: History, selection: Selection) -> list[int]:
    """Return the removed files that have had a taken file's earlier name before it."""
    found = []
    async for own in paced(selection.earlier):
        if own.name.startswith(HIDDEN) or history.is_directory(own.inode):
            continue
        for other in history.names_at(*own.spot):
            row = history.newest_row(other.inode)
            is_file = row is not None and stat.S_ISREG(row.mode)
            if is_file and other.rank < own.rank and not past.is_named(history.tables, other.inode):
                found.append(other.inode)
    return found


async def _with_identity(tables: Readable, identities: set[int]) -> list[int]:
    found = []
    if identities:
        async for at, value in every_value(tables, SYMLINKS):
            version = Version.decode(value) if is_identity_key(at) else None
            if version is not None and version.identity in identities:
                found.append(key_number(at))
    return found


async def sharing_data(tables: Readable, taken: Collection[int]) -> list[int]:
    """Return the other inodes that use chunks of these, borrow from them, or share segments."""
    shared = await _shared_chunks(tables, taken)
    found = dict[int, None]()
    if shared:
        async for at, value in every_value(tables, EXTENTS):
            chunk = find_chunk(tables, Extent.decode(value).handle)
            if chunk is not None and key_number(at) not in taken and _uses(chunk, shared):
                found[key_number(at)] = None
    return list(found)


def _uses(chunk: Chunk, handles: set[int]) -> bool:
    return chunk.handle in handles or any(base.handle in handles for base in chunk.bases)


async def _shared_chunks(tables: Readable, taken: Collection[int]) -> set[int]:
    """Return the chunks that have data of these inodes, and would outlast them."""
    uses = Counter[int]()  # by extents of these inodes, and by their overlays
    async for inode in paced(taken):
        async for _, value in every_value(tables, EXTENTS, inode):
            uses[Extent.decode(value).handle] += 1
    async for handle in paced(uses):
        if chunk := find_chunk(tables, handle):
            uses.update(base.handle for base in chunk.bases)
    shared, packed = set[int](), defaultdict[int, set[int]](set)
    async for handle in paced(uses):
        if chunk := find_chunk(tables, handle):
            if chunk.references + chunk.borrowers > uses[handle]:
                shared.add(handle)
            for pack in chunk.packing.packs if chunk.packing else ():
                packed[pack].add(handle)
    async for pack, handles in paced(packed.items()):
        shared.update(await _sharing_items(tables, pack, handles))
    return shared


async def _sharing_items(tables: Readable, pack: int, handles: set[int]) -> list[int]:
    own, others = 0, dict[int, int]()
    async for at, value in paged(
        tables, SETTINGS, pack_rows.USES + key(pack), pack_rows.USES + key(pack + 1)
    ):
        handle, items = key_number(at, len(at) - 8), item_sets.decode(decode_blob(value))
        if handle in handles:
            own |= items
        else:
            others[handle] = items
    return [handle for handle, items in others.items() if items & own]
