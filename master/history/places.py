"""Where a directory is: what is above it, its path, and whether it belongs to the gateways.

It reads the present rows, with or without the index of names, and a bounded number of them.
"""

from itertools import islice

from dfs.layout import PATH_MAX_BYTES, ROOT_INODE
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import decode_entry, key, range_of
from dfs.rules.namespace.tables import DENTRIES, Readable
from master.state.files import name_index

DEPTH_MAX = PATH_MAX_BYTES // 2
HIDDEN_NAMES_MAX = 64  # that are read of one directory
PATH_ENTRIES_MAX = 5000  # that are read for one path


def ancestry(tables: Readable, directory: int) -> list[int]:
    """Return the directory and all above it, the root last; nothing if it is removed."""
    found = [directory]
    while found[-1] != ROOT_INODE:
        inode = find_inode(tables, found[-1])
        if inode is None or not inode.nlink or len(found) > DEPTH_MAX:
            return []
        found.append(inode.parent)
    return found


def common_folder(tables: Readable, first: int, second: int) -> int:
    """Return the deepest directory that has both. One that is removed does not count."""
    above = frozenset(ancestry(tables, first))
    return next((one for one in ancestry(tables, second) if one in above or not above), first)


def is_visible(tables: Readable, directory: int, name: bytes = b"") -> bool:
    """Whether the directory exists, and the path of that name in it has no hidden part."""
    chain = [] if name.startswith(HIDDEN) else ancestry(tables, directory)
    for at, parent in enumerate(chain[1:]):
        start = key(parent) + HIDDEN
        hidden = islice(tables.scan(DENTRIES, start, start + b"\xff"), HIDDEN_NAMES_MAX)
        if any(decode_entry(value)[0] == chain[at] for _, value in hidden):
            return False
    return bool(chain)


def path_of(tables: Readable, directory: int) -> bytes:
    """Return the path within this shard; b"" if there is none, or it takes too long to find."""
    chain, path, left = ancestry(tables, directory), b"", PATH_ENTRIES_MAX
    for at, parent in enumerate(chain[1:]):
        names = name_index.names_in(tables, chain[at], parent, 1)
        for row_key, value in (
            () if names else islice(tables.scan(DENTRIES, *range_of(parent)), left)
        ):
            left -= 1
            if decode_entry(value)[0] == chain[at]:
                names = [row_key[8:]]
                break
        if not names:
            return b""
        path = b"/" + names[0] + path
    return path or b"/" * bool(chain)
