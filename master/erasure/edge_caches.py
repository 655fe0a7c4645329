"""Finds until when a shared cache may serve what an erasure takes.

It goes by the links and buckets as they are set now, by the objects' headers in the present, the
trash and snapshots, and by the operator's limits since the oldest of the files was made. In doubt
it names the later time: an object may have been public before, and in a cluster with shards every
cached bucket and link to a folder counts.
"""

import errno
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import Any

import msgspec

from dfs.errors import ignoring
from dfs.files.encrypted import RECORD
from dfs.files.records import cache_limit
from dfs.files.records.cache_limit import CacheLimit
from dfs.files.records.upkeep import naming_damage
from dfs.net.http.caching import CACHE_MAX_S, shared_lifetime_s
from dfs.rules.namespace.records import decode_blob, key
from dfs.rules.namespace.tables import XATTRS, Readable
from master.erasure.documents import Finder, Folders
from master.erasure.names import every_value, paced
from master.erasure.selection import Selection


class _Terms(msgspec.Struct):
    cache_s: int = 0


class _Link(msgspec.Struct):
    inode: int
    folder: int = 0


class _Bucket(msgspec.Struct):
    directory: int = 0
    settings: dict[str, Any] = {}


class _Object(msgspec.Struct):
    headers: dict[str, str] = {}


async def served_until_ns(
    folders: Folders, selection: Selection, finder: Finder, now_ns: int, *, reaches_others: bool
) -> int:
    """Return 0 if no cache may have any of it."""
    above = {directory for directory, _ in selection.ancestors} | {folders.client.root_inode}

    def covers(directory: int) -> bool:
        return reaches_others or directory in above or directory in selection.taken

    all_buckets = folders.each(_Bucket, "buckets", "settings")
    buckets = [bucket async for _, bucket in all_buckets if covers(bucket.directory)]
    wanted_s = [bucket.settings.get("PublicCacheSeconds", 0) for bucket in buckets]
    wanted_s += [one async for one in _of_links(folders, finder, covers)]
    longest_s, oldest_ns = max(wanted_s, default=0), now_ns
    async for inode in paced(selection.taken):
        if (row := folders.history.newest_row(inode)) is not None:
            oldest_ns = min(oldest_ns, row.btime_ns)
            own_s = await _of_object(folders.history.tables, inode, now_ns)
            longest_s = max(longest_s, own_s)
    no_limit = CacheLimit()
    limit = await _read(folders, "settings", cache_limit.NAME, no_limit, if_damaged=no_limit)
    since_ns = 0 if reaches_others else oldest_ns
    until_ns = limit.served_until_ns(longest_s, since_ns=since_ns, now_ns=now_ns)
    until_ns = max([until_ns, *(at_ns for inode, at_ns in limit.leftovers if covers(inode))])
    return until_ns if until_ns > now_ns else 0


async def _of_links(
    folders: Folders, finder: Finder, covers: Callable[[int], bool]
) -> AsyncIterator[int]:
    for id in await folders.of("link-terms").names():
        terms = await _read(folders, "link-terms", id, _Terms(), if_damaged=_Terms(CACHE_MAX_S))
        if terms.cache_s:
            link = await _read(folders, "shares", id, _Link(0), if_damaged=_Link(0))
            is_above = link.inode and not link.folder and covers(link.inode)
            if is_above or finder.ends_share(id):
                yield terms.cache_s


async def _read[T](folders: Folders, folder: str, name: str, default: T, *, if_damaged: T) -> T:
    """A damaged record does not hold up an erasure, which only reports this time."""
    with ignoring(errno.EIO), naming_damage(folder, name):
        stored = await folders.of(folder).read(name)
        return default if stored is None else msgspec.convert(stored, type(default))
    return if_damaged


async def _of_object(tables: Readable, inode: int, now_ns: int) -> int:
    """The longest time that its headers allow, now or in any snapshot."""
    longest_s = 0
    async for at, stored in every_value(tables, XATTRS, inode):
        if at != key(inode) + RECORD:
            continue
        with suppress(msgspec.DecodeError, UnicodeDecodeError):
            record = msgspec.json.decode(decode_blob(stored), type=_Object)
            own = record.headers.get("cache-control", ""), record.headers.get("expires", "")
            longest_s = max(longest_s, shared_lifetime_s(*own, now_ns / 1e9))
    return longest_s
