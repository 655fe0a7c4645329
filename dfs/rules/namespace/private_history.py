"""Marks directories whose past is closed to users who may read their present files.

S3 gateways set the mark, because a bucket's policy grants nothing that was deleted or replaced.
It is an extended attribute. Its value is a time in ns, as decimal digits.

What was lost below the directory before that time is only for root, the directory's owner, and the
user who has lost it. With `ALWAYS`, snapshots also show the directory as closed to all others.

`OPENED` has the time when such a directory last admitted somebody new, in the same format. The feed
names only later losses to others.
"""

from dfs.rules.namespace.records import TIME_MAX_NS, decode_blob, key
from dfs.rules.namespace.tables import XATTRS, Readable

NAME = b"trusted.dfs.private-history"
OPENED = b"trusted.dfs.opened"
ALWAYS = TIME_MAX_NS
_DIGITS_MAX = len(str(ALWAYS))


def encode(until_ns: int) -> bytes:
    return b"%d" % until_ns


def decode(value: bytes) -> int:
    """A damaged value counts as `ALWAYS`."""
    return min(int(value), ALWAYS) if value.isdigit() and len(value) <= _DIGITS_MAX else ALWAYS


def until_ns(tables: Readable, directory: int) -> int:
    """Return 0 without a mark."""
    stored = tables.get(XATTRS, key(directory) + NAME)
    return 0 if stored is None else decode(bytes(decode_blob(stored)))


def closes_snapshots(directory: int, *states: Readable) -> bool:
    """Pass the present and the snapshot, which may be older than the mark, or outlast it."""
    return any(until_ns(state, directory) == ALWAYS for state in states)
