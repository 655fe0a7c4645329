"""The stamps of a synced folder that has volumes of other shards below it.

Each shard may be restored alone, so each that a request uses gets a stamp of the same name in its
own `/.dfs-s3/drives` (S8). But a request may have to do without a shard. So the client's numbers
are compared only with the stamp in the top's shard (`stamps`). Its attribute `SHARDS` says what the
others must have at least: for each `SHARD:NUMBER:REPAIRS` in decimal digits, with spaces between.
It is set after these are committed.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple

from dfs.client.shards.isolation import or_unavailable
from dfs.files.user_files import Files, attribute_of
from dfs.messages.common import ROOT
from dfs.messages.operations import SetXattr
from dfs.rules.namespace.shard_inodes import numbers

NUMBER, SHARDS = b"user.dfs.stamp", b"user.dfs.shards"
UNKNOWN = -1  # as a count of repairs

# Returns the stamp's file in a shard; 0 if it is missing. With True a missing one is made.
Find = Callable[[int, bool], Awaitable[int]]


class Known(NamedTuple):
    """The last request that has used a shard, and the repairs of fsck that it had by then."""

    number: int
    repairs: int = UNKNOWN


class OtherStamps:
    """The stamps in other shards, during one request. `known` is by shard."""

    def __init__(self, root: Files, own: int, stored: bytes, find: Find) -> None:
        self._root, self._own, self._stored, self._find = root, own, stored, find
        fields = (map(int, one.split(b":")) for one in stored.split())
        self.known = {shard: Known(number, repairs) for shard, number, repairs in fields}
        self._used: dict[int, tuple[int, bytes]] = {}  # the file and its number, by shard

    async def use(self, shard: int, repairs: int = UNKNOWN) -> bool:
        """Have the request's stamp cover a shard. Returns False if that has lost something."""
        known = self.known.get(shard, Known(0))
        inode = await self._find(shard, shard not in self.known)
        stored = await attribute_of(self._root.client, inode, NUMBER, ROOT) if inode else None
        is_repaired = UNKNOWN not in (repairs, known.repairs) and repairs != known.repairs
        if not inode or int(stored or 0) < known.number or is_repaired:
            return False
        self._used[shard] = inode, stored or b""
        self.known[shard] = known._replace(repairs=max(repairs, known.repairs))
        return True

    def leave_out(self, shard: int) -> None:
        """The client gets nothing of that shard from this request."""
        self._used.pop(shard, None)

    def forget(self, shard: int) -> None:
        """The top has no volume of that shard any more."""
        self.leave_out(shard)
        del self.known[shard]

    async def set(self, number: int) -> None:
        """Commit the stamps of the used shards, and note them. Raises ESTALE if overtaken."""
        root = self._root
        for shard, (inode, stored) in self._used.items():
            value = b"%d" % max(number, int(stored or 0))
            setting = partial(self._commit, SetXattr(inode, NUMBER, value, 0, ROOT, stored))
            await or_unavailable(root.client, numbers(shard).start, setting)
            self.known[shard] = self.known[shard]._replace(number=number)
        noted = (one for one in self.known.items() if one[1].number)
        value = b" ".join(b"%d:%d:%d" % (shard, *known) for shard, known in noted)
        if value != self._stored:
            await root.perform(SetXattr(self._own, SHARDS, value, 0, ROOT, self._stored))

    async def _commit(self, change: SetXattr) -> None:
        await self._root.perform(change)
        await self._root.commit()
