"""Tells a sync client when the cluster, or the client itself, was restored from a backup.

Each synced folder of a device has an empty file `drives/UID-DRIVE` in the `/.dfs-s3` of its shard.
Its attribute `NUMBER` is the number of the client's last request, in decimal digits. It is set
after the request has read and changed what it does, and is committed with that. So a state of the
cluster that has a number also has everything that the client learnt up to that request.

- A lower number than the client has seen: the cluster has lost something that the client knows.
- A number that the client has not used: its database is an old copy, or there are two of it.
  A request that arrives after a later one looks the same, and must not have an effect either.

Both get `other_history`. The client then begins anew, and deletes nothing. So it is always safe to
remove a stamp.

The attribute `MADE` has the number of the last batch that made folders, and their ids, in decimal
digits with spaces between. So a client that has lost the answer can tell them from a colleague's.

The attribute `MAKER` names the token that has made the stamp, after `LIMITED` if that is for one
folder or for reading. Those stamps are counted apart, so they never displace their owner's others.

`stamps_of_shards` adds what a folder needs that has volumes of other shards below it.
"""

import errno
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from functools import partial

from dfs.client.shards.isolation import or_unavailable
from dfs.errors import ignoring
from dfs.files.user_files import Files, attribute_of
from dfs.gateway.accounts.principal import Principal
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.sync.stamps_of_shards import NUMBER, SHARDS, Find, OtherStamps
from dfs.messages.common import ROOT
from dfs.messages.operations import SetXattr
from dfs.remote.sync_protocol.messages import Stamp
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.shard_inodes import shard_of

FOLDER = HIDDEN, b"drives"
MADE = b"user.dfs.made"
MAKER, LIMITED = b"user.dfs.maker", b"limited "
STAMPS_MAX = 500  # of one person, and as many of their limited tokens
PAGE = 16  # most people have fewer, and the rest of a page would be the stamps of others


class Stamped:
    """The stamp's file, during one request."""

    def __init__(self, root: Files, inode: int, stamp: Stamp, find: Find | None = None) -> None:
        self._root, self._inode, self._stamp, self._find = root, inode, stamp, find
        self._others: OtherStamps | None = None

    async def others(self) -> OtherStamps:
        """Return the stamps in other shards. Only a top in shard 0 has any."""
        if self._others is None:
            assert self._find is not None
            stored = await attribute_of(self._root.client, self._inode, SHARDS, ROOT) or b""
            self._others = OtherStamps(self._root, self._inode, stored, self._find)
        return self._others

    async def cover(self, folders: Iterable[int]) -> None:
        """Call this before folders are used that may lie in other shards. Raises 409."""
        client = self._root.client
        if len(client.shards) == 1 or shard_of(self._inode):
            return
        for shard, folder in {shard_of(one): one for one in folders}.items():
            if shard and shard in client.shards:
                using = partial((await self.others()).use, shard)
                if not await or_unavailable(client, folder, using):
                    raise other_history()

    async def set(self, before: bytes) -> None:
        if self._others is not None:
            await self._others.set(self._stamp.number)
        number = b"%d" % self._stamp.number
        await self._root.perform(SetXattr(self._inode, NUMBER, number, 0, ROOT, before))
        await self._root.commit()

    async def note_made(self, folders: list[int]) -> None:
        value = b" ".join(b"%d" % one for one in (self._stamp.number, *folders))
        await self._root.perform(SetXattr(self._inode, MADE, value, 0, ROOT))

    async def made(self) -> list[int]:
        """Return the folders of a batch whose answer the client has not seen."""
        stored = await attribute_of(self._root.client, self._inode, MADE, ROOT) or b"0"
        number, *folders = map(int, stored.split())
        return folders if number > self._stamp.seen else []


@asynccontextmanager
async def stamped(
    root: Files, uid: int, stamp: Stamp, maker: bytes = b"", shard: int = 0
) -> AsyncIterator[Stamped]:
    """A context for a request's work. All is committed at its end. Raises 409 `other_history`."""
    find = partial(_find, root, uid, stamp, maker)
    if not (inode := await find(shard, not stamp.seen)):
        raise other_history()
    stored = await attribute_of(root.client, inode, NUMBER, ROOT) or b""
    if not _is_known(stamp, int(stored or 0)):
        raise other_history()
    yield (held := Stamped(root, inode, stamp, find))
    with ignoring(errno.ESTALE, errno.ENOENT):
        await held.set(stored)
        return
    text = "A later request of this device has overtaken this one."
    raise WebError(503, "unavailable", text, "Try again.")


def _is_known(stamp: Stamp, last: int) -> bool:
    return stamp.seen <= last < stamp.number and not any(a < last < b for a, b in stamp.gaps)


async def _find(root: Files, uid: int, stamp: Stamp, maker: bytes, shard: int, make: bool) -> int:
    folder = await root.gateway_folder(FOLDER[-1].decode(), shard=shard, make=True)
    assert folder is not None
    prefix = b"%d-" % uid
    name = prefix + stamp.drive.encode()
    found = await root.child(folder, name)
    if found is None and make:
        await _make_room(root, folder, prefix, maker)
        await root.touch(folder, name)
        found = await root.child(folder, name)
        if found is not None and maker:
            await root.perform(SetXattr(found.inode, MAKER, maker, 0, ROOT))
    return 0 if found is None else found.inode


def maker_of(principal: Principal) -> bytes:
    is_limited = principal.top or not principal.may_change
    return (LIMITED if is_limited else b"") + principal.token.encode()


async def _make_room(root: Files, folder: int, prefix: bytes, maker: bytes) -> None:
    """Remove the least recently used stamps of the token that has most."""
    entries = [one async for one in root.listed(folder, prefix, PAGE)]
    if len(entries) < STAMPS_MAX:
        return
    by_maker = dict[bytes, list[bytes]]()
    for entry in sorted(entries, key=lambda one: one.attributes.ctime_ns):
        with ignoring(errno.ENOENT):
            other = await attribute_of(root.client, entry.attributes.inode, MAKER, ROOT) or b""
            if other.startswith(LIMITED) == maker.startswith(LIMITED):
                by_maker.setdefault(other, []).append(entry.name)
    for _ in range(sum(map(len, by_maker.values())) + 1 - STAMPS_MAX):
        await root.unlink(folder, max(by_maker.values(), key=len).pop(0))


def other_history() -> WebError:
    """Return the answer with which a client begins anew."""
    text = "The cluster was repaired, or it or this device was restored from a backup."
    return WebError(409, "other_history", text, "Compare all files anew.")
