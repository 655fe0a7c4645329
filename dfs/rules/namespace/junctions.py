"""Junctions: the names in shard 0 that lead to volumes of other shards (S3).

A junction is an immutable directory with the flag `JUNCTION`, and with the volume's root in `rdev`.
`dfs.client.shards.router` shows that root in its place. To anybody else, listing or entering it
fails with EREMOTE, so it never looks empty (S5). It can be renamed, but like a mount point it
cannot be removed or replaced by a system call.
"""

import errno

from dfs.messages.common import Attributes, Credentials, Done
from dfs.messages.operations import MakeDirectory, MakeJunction, RemoveJunction
from dfs.rules.namespace import flags
from dfs.rules.namespace.creation import make_directory
from dfs.rules.namespace.directories import enter, remove_entry, require_entry
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.shard_inodes import RANGES_BEGIN, RANGES_END

MODE = 0o555  # so that a client that cannot follow it gets EREMOTE, and not EACCES
# An attribute of a root to which no junction may lead (S11). Unlike a record, a mirror has it.
UNUSABLE = b"trusted.dfs.unusable"
INCOMPLETE, MOVED = b"incomplete", b"moved"  # its values
COMPARED = b"compared"  # a third: the copy has all files, but not yet S3's versions and uploads
MOVE_RECORD = b"trusted.dfs.move"  # an attribute of a move's folder (`dfs.client.shards.moves`)


def make_junction(rows: Rows, operation: MakeJunction) -> Attributes:
    """See `MakeJunction`. Only the masters know whether the root has a junction already."""
    _must_be_root(operation.caller)
    if not RANGES_BEGIN <= operation.root < RANGES_END:
        raise refusal(errno.EINVAL, f"a junction to inode {operation.root}")
    directory = MakeDirectory(operation.parent, operation.name, MODE, operation.caller)
    junction = rows.inode(make_directory(rows, directory).inode)
    if junction.quota:
        raise refusal(errno.EXDEV, f"name {operation.name!r}", "a quota ends at its shard")
    junction.flags, junction.rdev = flags.JUNCTION | flags.IMMUTABLE, operation.root
    return junction.attributes()


def remove_junction(rows: Rows, operation: RemoveJunction) -> Done:
    """See `RemoveJunction`."""
    _must_be_root(operation.caller)
    parent = enter(rows, operation.parent, operation.caller)
    entry = require_entry(rows, parent, operation.name)
    junction = rows.inode(entry.inode)
    if not junction.flags & flags.JUNCTION or junction.rdev != operation.root:
        raise refusal(errno.ESTALE, f"name {operation.name!r} in directory {parent.number}")
    flags.check(parent, flags.FIXED, f"removal from directory {parent.number}")
    remove_entry(rows, parent, entry)
    rows.drop_link(junction)
    parent.nlink -= 1
    return Done()


def _must_be_root(caller: Credentials) -> None:
    if caller.uid != 0:
        raise refusal(errno.EPERM, "change of a junction")
