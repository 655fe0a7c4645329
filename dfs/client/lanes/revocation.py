"""Ends the grants of an inode, for the parts of a client that know nothing else of lanes.

Invariant (C2): a file's grants are revoked when its row is dropped (`HeldRows`), before this client
writes to it (`Writes.begin`), and when its chunks are dropped or truncated
(`ChunkLocations`). Closing its last handle revokes them too, so only open files are listed.
"""

from dfs.client.lanes.carrier import Carrier


class GrantedInodes:
    """The inodes of one client that may have grants."""

    def __init__(self) -> None:
        self._carriers: dict[int, Carrier] = {}

    def add(self, inode: int, carrier: Carrier) -> None:
        self._carriers[inode] = carrier

    def revoke(self, inode: int) -> None:
        if inode in self._carriers:
            self._carriers.pop(inode).revoke(inode)
