"""Notes for `dfs status` that S3 gateways leave with the masters.

They are an extended attribute of `/.dfs-s3`: a JSON array of [code, sentence].
"""

import msgspec

from dfs.layout import ROOT_INODE
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.records import decode_blob, decode_entry, key
from dfs.rules.namespace.tables import DENTRIES, XATTRS, Readable

NAME = b"trusted.dfs.notes"

Notes = tuple[tuple[str, str], ...]


def encode(notes: Notes) -> bytes:
    return msgspec.json.encode(notes)


def read(tables: Readable) -> Notes:
    entry = tables.get(DENTRIES, key(ROOT_INODE) + HIDDEN)
    stored = None if entry is None else tables.get(XATTRS, key(decode_entry(entry)[0]) + NAME)
    try:
        return () if stored is None else msgspec.json.decode(decode_blob(stored), type=Notes)
    except msgspec.DecodeError, UnicodeDecodeError:
        return ()
