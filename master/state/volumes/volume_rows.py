"""The volumes, and which inodes belong to them. From level 11 on.

An inode's *tag* is the nearest directory with a quota (`Inode.quota`). It belongs to a volume if
the tag, or that of a directory above the tag, is the volume. An inode that only the trash has loses
its tag, so its volume is noted here. Credentials can read such an inode, but not change it.

Records in `settings` begin with the byte of their format, 1. `#` is a number of 64 bits:

    "volume v", # directory    an encoded `Volume`
    "volume k", # inode        # the volume in which the inode was when it lost its tag
    "volume r", # directory    the region to which the volume is bound; from level 12 on
"""

import errno
from collections.abc import Iterator

from dfs.errors import Code, Failure
from dfs.layout import ROOT_INODE
from dfs.messages.volumes import Volume
from dfs.net.rpc.codec import decode_as, encode
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import NUMBER_END, Inode, decode_blob, encode_blob, key
from dfs.rules.namespace.tables import INODES, Readable, Tables
from master.state.level import level_at_least
from master.state.old_levels import QUOTA_RENAMES, TENANTS
from master.state.quotas.quota_use import Quota
from master.state.records import decode_number, encode_number
from master.state.transaction import Transaction
from master.tables import QUOTAS, SETTINGS

VOLUMES = b"volume v"
KEPT = b"volume k"
REGIONS = b"volume r"
HOLDS = b"volume h"  # `master.state.volumes.volume_holds`


def find(tables: Readable, directory: int) -> Volume | None:
    stored = tables.get(SETTINGS, VOLUMES + key(directory)) if 0 < directory < NUMBER_END else None
    return None if stored is None else decode_as(Volume, decode_blob(stored))


def exist(tables: Readable) -> bool:
    return any(tables.scan(SETTINGS, VOLUMES, VOLUMES + b"\xff"))


def is_ready(tables: Readable, directory: int) -> bool:
    """Whether the directory is a volume that can have credentials."""
    volume = find(tables, directory)
    return volume is not None and volume.is_ready


def listed(tables: Readable, after: int = 0) -> Iterator[Volume]:
    """Yield the volumes with a higher inode number."""
    for _, stored in tables.scan(SETTINGS, VOLUMES + key(after + 1), VOLUMES + b"\xff"):
        yield decode_as(Volume, decode_blob(stored))


def put(tables: Tables, volume: Volume) -> None:
    tables.put(SETTINGS, VOLUMES + key(volume.inode), encode_blob(encode(volume)))


def count(tables: Readable) -> int:
    return sum(1 for _ in tables.scan(SETTINGS, VOLUMES, VOLUMES + b"\xff"))


def region_of(tables: Readable, directory: int) -> str:
    stored = tables.get(SETTINGS, REGIONS + key(directory))
    return "" if stored is None else decode_blob(stored).decode(errors="replace")


def regions(tables: Readable) -> tuple[str, ...]:
    """Return the regions to which any volume is bound."""
    found = {decode_blob(stored) for _, stored in tables.scan(SETTINGS, REGIONS, REGIONS + b"\xff")}
    return tuple(region.decode(errors="replace") for region in sorted(found))


def bind(tables: Tables, directory: int, region: str) -> None:
    if region:
        tables.put(SETTINGS, REGIONS + key(directory), encode_blob(region.encode()))
    elif region_of(tables, directory):
        tables.delete(SETTINGS, REGIONS + key(directory))


def must_not_be_volume(tables: Readable, directory: int) -> None:
    if find(tables, directory) is not None:
        text = "a volume keeps its quota: set its limits to 0, or run `dfs volume remove` first"
        raise Failure(Code.CONFIG, text, errno=errno.EBUSY)


# -- membership


def tag_of(tables: Readable, inode: int) -> int:
    """Return the inode's tag, or its noted volume; 0 if it has neither, or does not exist."""
    row = tables.get(INODES, key(inode)) if 0 < inode < NUMBER_END else None
    if row is None:
        return 0
    tag = Inode.quota_of(row)
    if tag or Inode.links_of(row):
        return tag
    noted = tables.get(SETTINGS, KEPT + key(inode))
    return 0 if noted is None else decode_number(noted)


def tags_from(tables: Readable, tag: int) -> Iterator[int]:
    """Yield the tag and those above it. It follows directories, so it works in snapshots."""
    passed: set[int] = set()
    while tag and tag not in passed:
        yield tag
        passed.add(tag)
        directory = None if tag == ROOT_INODE else find_inode(tables, tag)
        tag = (
            _recorded_above(tables, tag) if directory is None else tag_of(tables, directory.parent)
        )


def _recorded_above(tables: Readable, tag: int) -> int:
    """A quota's record outlives its directory while a file elsewhere has its tag."""
    stored = None if tag == ROOT_INODE else tables.get(QUOTAS, key(tag))
    if stored is None or not level_at_least(tables, QUOTA_RENAMES):
        return 0
    return Quota.decode(tag, stored).above


def covers(tables: Readable, volume: int, tag: int) -> bool:
    """Whether inodes with that tag belong to the volume."""
    return tag == volume or volume in tags_from(tables, tag)


def nearest(tables: Readable, tag: int) -> int:
    """Return the innermost volume of inodes with that tag; 0 for none."""
    return next((one for one in tags_from(tables, tag) if find(tables, one) is not None), 0)


def note_kept(transaction: Transaction, inode: int, tag: int) -> None:
    """Note the volume of an inode without names that loses this tag."""
    if tag and transaction.level >= TENANTS and (volume := nearest(transaction.tables, tag)):
        transaction.tables.put(SETTINGS, KEPT + key(inode), encode_number(volume))


def forget(tables: Tables, inode_key: bytes, *, is_gone: bool) -> None:
    """An inode without names has got one again, or is gone."""
    for prefix in (KEPT, VOLUMES, REGIONS, HOLDS) if is_gone else (KEPT,):
        if tables.get(SETTINGS, prefix + inode_key) is not None:
            tables.delete(SETTINGS, prefix + inode_key)
