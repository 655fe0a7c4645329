"""Says which files belong to a volume, and which take no new locks because that moves.

Locks stay with the old copy, where they would exclude nobody. So a volume that is held read-only
grants none, and no session gets to keep its locks. The move then looks for those that are left.
"""

import errno

from dfs.errors import Failure, os_failure
from dfs.messages.shards import Hold
from dfs.rules.namespace.tables import Readable
from master.state.volumes import volume_holds, volume_rows


def is_in(tables: Readable, volume: int, inode: int) -> bool:
    return volume_rows.covers(tables, volume, volume_rows.tag_of(tables, inode))


def is_closed(tables: Readable, inode: int) -> bool:
    tag = volume_rows.tag_of(tables, inode)
    return bool(tag) and volume_holds.of_tag(tables, tag) >= Hold.READ_ONLY


def refusal(inode: int) -> Failure:
    return os_failure(errno.ENOLCK, f"inode {inode}: its volume is moving, or has moved")
