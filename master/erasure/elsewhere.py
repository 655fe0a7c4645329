"""Collects what shard 0's records say about files of other shards, whose masters it cannot ask.

The command takes these references to the other shards, and brings back those about erased files
(`dfs.client.shards.erasures`).
"""

from msgspec.structs import astuple

from dfs.messages.erasure import Elsewhere, Reference
from dfs.net.rpc.codec import encode
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.tables import Readable
from master.state.volumes import shards

PAGE_BYTES = 2 << 20  # half of what a message may have


class OtherShards:
    """What is known of the other shards during one plan. Without `found` there are none."""

    def __init__(self, tables: Readable, found: Elsewhere | None) -> None:
        self._own, self._found = shards.own(tables), found
        self._erased = set(found.erased if found else ())
        self._asked: dict[Reference, None] = {}
        self.staged = dict.fromkeys(found.staged if found else ())  # in any shard

    @property
    def are_asked(self) -> bool:
        return self._found is not None

    def have(self, inode: int) -> bool:
        return inode != 0 and self._own == 0 and shard_of(inode) != 0

    def erase(self, reference: Reference) -> bool:
        """Return whether they do so, as far as they have been asked."""
        if self._found is not None and self._own == 0:
            self._asked[reference] = None
        return reference in self._erased

    def next_references(self, after: Reference | None) -> tuple[Reference, ...]:
        """Return a page of those that were met. An empty one is the last."""
        page, size_bytes = list[Reference](), 0
        for one in sorted(self._asked, key=astuple):
            if size_bytes < PAGE_BYTES and (after is None or astuple(one) > astuple(after)):
                page.append(one)
                size_bytes += len(encode(one))
        return tuple(page)
