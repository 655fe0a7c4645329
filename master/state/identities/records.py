"""The row that says of which file an inode is a version, and the index of holders.

The row belongs to the namespace (`dfs.rules.namespace.records.identity_key`), so snapshots, dumps
and a mirror have it. Clients never get it. Earlier versions keep theirs, so that a restore can find
it. The index follows from the rows, at a mirror too. A damaged record counts as missing.

Values begin with the byte of their format, 1. `#` is a number of 64 bits:

    symlinks    # inode, "i"                   the fields of `Version`, fixed layout; its `cookie`
                                               only unless it is 0, from level 10 on
    settings    "identity h", # identity       # holder
                "identity on"                  nothing more; some inode has had an identity
"""

import struct
from typing import NamedTuple

from dfs.messages.identities import FileIdentity
from dfs.rules.namespace.records import (
    FORMAT,
    NUMBER_END,
    encode_blob,
    identity_key,
    is_identity_key,
    key,
    key_number,
)
from dfs.rules.namespace.rows import Changes
from dfs.rules.namespace.tables import SYMLINKS, Readable, Tables
from master.tables import SETTINGS

HOLDERS, IN_USE = b"identity h", b"identity on"
_VERSION, _HOLDER = struct.Struct(">BQqQ?"), struct.Struct(">BQ")
_VERSION_SIZES = _VERSION.size, _VERSION.size + len(key(0))


class Version(NamedTuple):
    """An inode as a version of a file."""

    identity: int
    since_ns: int  # when the identity was assigned
    directory: int  # of several hard links, only one in this directory can be saved over
    is_current: bool = True
    cookie: int = 0  # the entry of that link, if it was renamed; otherwise it is the oldest there

    def encode(self) -> bytes:
        fixed = _VERSION.pack(FORMAT, self.identity, self.since_ns, self.directory, self.is_current)
        return fixed + key(self.cookie) if self.cookie else fixed

    @staticmethod
    def decode(value: bytes | None) -> Version | None:
        if value is None or len(value) not in _VERSION_SIZES or value[0] != FORMAT:
            return None
        version = Version(*_VERSION.unpack_from(value)[1:])
        return version._replace(cookie=int.from_bytes(value[_VERSION.size :]))


def are_in_use(tables: Readable) -> bool:
    return tables.get(SETTINGS, IN_USE) is not None


def version_of(tables: Readable, inode: int) -> Version | None:
    is_possible = 0 < inode < NUMBER_END
    return Version.decode(tables.get(SYMLINKS, identity_key(inode))) if is_possible else None


def holder_of(tables: Readable, identity: int) -> int:
    """Return the inode that holds an identity; 0 for none."""
    stored = tables.get(SETTINGS, HOLDERS + key(identity)) if 0 < identity < NUMBER_END else None
    return key_number(stored, 1) if stored and len(stored) == _HOLDER.size else 0


def held_by(tables: Readable, inode: int) -> Version | None:
    """Return an inode's row if it is the holder of that identity."""
    version = version_of(tables, inode)
    return version if version and holder_of(tables, version.identity) == inode else None


def described(tables: Readable, inode: int) -> FileIdentity:
    """Return the identity of which an inode is a version, as clients get it."""
    version = version_of(tables, inode)
    if version is None:
        return FileIdentity()
    holder = holder_of(tables, version.identity)
    return FileIdentity(version.identity, holder, version.directory, version.since_ns)


def are_other_files(tables: Readable, changes: Changes, old: int, new: int) -> bool:
    """Whether identities show, after these changes, that `new` is no version of `old`."""
    if identity_key(old) in changes.get(SYMLINKS, {}):
        return False  # it passes its identity on
    if held_by(tables, old):
        return True
    arriving, leaving = held_by(tables, new), version_of(tables, old)
    return arriving is not None and (leaving is None or leaving.identity != arriving.identity)


def give(tables: Readable, changes: Changes, inode: int, version: Version) -> None:
    """Add the changes by which an inode becomes the holder of an identity."""
    rows = changes.setdefault(SYMLINKS, {})
    former = holder_of(tables, version.identity)
    if earlier := version_of(tables, former):
        rows[identity_key(former)] = earlier._replace(is_current=False).encode()
    rows[identity_key(inode)] = version._replace(is_current=True).encode()


def index(tables: Tables, changes: Changes) -> None:
    """Update the index of holders for changes that are not written yet."""
    for at, after in changes.get(SYMLINKS, {}).items():
        if not is_identity_key(at):
            continue
        inode = key_number(at)
        if before := held_by(tables, inode):
            tables.delete(SETTINGS, HOLDERS + key(before.identity))
        version = Version.decode(after)
        if version is not None and version.is_current:
            tables.put(SETTINGS, HOLDERS + key(version.identity), _HOLDER.pack(FORMAT, inode))
            tables.put(SETTINGS, IN_USE, encode_blob(b""))
