"""The records of mirroring: formats, look-ups, and what a mirror refuses.

Records are in `settings`, and begin with the byte of their format, 1. `#` is a number of 64 bits. A
*position* is as in `dfs.rules.namespace.site_rows`, and a *source* is # epoch, # handle at the
source, and # the length of its pending truncation plus 1, or 0.

    "mirror c"                        a `Site`, encoded as a message without its last fields, as far
                                      as they have their defaults; so are messages within it
    "mirror f"                        only at a mirror: a byte, 1 while a round is landing, else 0
    "mirror k", # snapshot            a `Marked`, the same
    "mirror r", # snapshot            # when the source has removed this received one, or 0
    "mirror s", # round, position     a staged row; nothing: it is absent. Extents have own handles
    "mirror s", # round, # inode, 255     # the inode that had its name
    "mirror m", source                # handle of the own chunk with the same bytes
    "mirror o", # own handle          its source

A staged extent refers to its chunk like one of a file. The last two records go with the chunk's
last reference.
"""

import errno
from collections.abc import Iterator

import msgspec

from dfs.errors import LANDING, Code, Failure
from dfs.messages.classes import StorageClass
from dfs.messages.mirror import NO_LINEAGE, Role, Site
from dfs.net.rpc.codec import Message
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace import site_rows
from dfs.rules.namespace.records import (
    NUMBER_END,
    Extent,
    decode_blob,
    encode_blob,
    key,
    key_number,
)
from dfs.rules.namespace.tables import EXTENTS, Readable, Tables
from master.state.mirror.commands import Marked
from master.state.packs.storage_classes import decode_row
from master.state.records import decode_number, encode_number
from master.tables import SETTINGS

SITE, MARKS, RECEIVED, STAGED = b"mirror c", b"mirror k", b"mirror r", b"mirror s"
FLAG, BY_SOURCE, BY_OWN = b"mirror f", b"mirror m", b"mirror o"
_WHOLE, _LANDING = encode_blob(b"\0"), encode_blob(b"\1")
FORMER = b"\xff"  # in the place of a table's number
_ALONE = Site()


def site_of(tables: Readable) -> Site:
    stored = tables.get(SETTINGS, SITE)
    return _ALONE if stored is None else decode_row(Site, stored)


def put_site(tables: Tables, site: Site) -> None:
    tables.put(SETTINGS, SITE, stored_form(site))
    if site.role == Role.MIRROR:
        tables.put(SETTINGS, FLAG, _LANDING if site.is_landing else _WHOLE)
    else:
        tables.delete(SETTINGS, FLAG)


def stored_form(message: Message) -> bytes:
    """A release that adds a field stores the same bytes as this one, until it uses the field."""
    return encode_blob(msgspec.msgpack.encode(_trimmed(message)))


def _trimmed(value: object) -> object:
    if not isinstance(value, Message):
        return value
    fields = list(msgspec.structs.fields(value))
    while fields and getattr(value, fields[-1].name) == fields[-1].default:
        fields.pop()
    return [value.__struct_config__.tag, *(_trimmed(getattr(value, one.name)) for one in fields)]


def is_mirror(tables: Readable) -> bool:
    """Every operation asks this, so it does not depend on the site's record."""
    return tables.get(SETTINGS, FLAG) is not None


def is_landing(tables: Readable) -> bool:
    return tables.get(SETTINGS, FLAG) == _LANDING


def read_only() -> Failure:
    text = "this cluster is a read-only mirror: change the files at its source"
    return Failure(Code.ERRNO, text, errno=errno.EROFS)


def must_be_writable(tables: Readable) -> None:
    """Raise EROFS at a mirror (M4)."""
    if is_mirror(tables):
        raise read_only()


def must_be_whole(tables: Readable) -> None:
    """Raise OVERLOADED while the rows are partly those of one mark and partly of another (M2)."""
    if is_landing(tables):
        text = "the mirror is applying changes of its source"
        raise Failure(Code.OVERLOADED, text, detail=LANDING)


def before_repair(tables: Tables) -> None:
    """`dfs fsck` may change rows. Then a mirror has to compare, and what is staged may not fit."""
    must_be_whole(tables)
    if is_mirror(tables):
        put_site(tables, msgspec.structs.replace(site_of(tables), lineage=NO_LINEAGE, round=None))


def class_digest(one: StorageClass) -> int:
    """Return a checksum of the settings that an operator can give a class without a key."""
    times = one.after_s, one.idle_s, one.erase_within_s
    terms = one.name, one.k, one.m, one.tier, one.then, times
    return checksum(msgspec.msgpack.encode((*terms, one.returns) if one.returns else terms))


def is_copied_class(tables: Readable, one: StorageClass) -> bool:
    """Whether the class is still as a mirror has copied it from its source."""
    return not one.key and class_digest(one) in (site_of(tables).copied_classes or ())


# -- marks and received snapshots


def marks(tables: Readable) -> dict[int, Marked]:
    """Return the marks by the numbers of their snapshots. There are two or three at most."""
    found = tables.scan(SETTINGS, MARKS, MARKS + b"\xff")
    return {key_number(at, len(MARKS)): decode_row(Marked, value) for at, value in found}


def is_marked(tables: Readable, number: int) -> bool:
    return tables.get(SETTINGS, MARKS + key(number)) is not None


def received(tables: Readable) -> dict[int, int]:
    """Return by number when the source has removed the snapshots that came from it."""
    found = tables.scan(SETTINGS, RECEIVED, RECEIVED + b"\xff")
    return {key_number(at, len(RECEIVED)): decode_number(value) for at, value in found}


# -- staged rows


def staged_key(round: int, at: bytes) -> bytes:
    return STAGED + key(round) + at


def staged(tables: Readable, round: int, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
    """Yield position and value of a round's records, in order. b"" stands for an absent row."""
    found = tables.scan(SETTINGS, staged_key(round, start), STAGED + key(round + 1))
    return ((at[len(STAGED) + 8 :], decode_blob(value)) for at, value in found)


def staged_before(tables: Readable, round: int = NUMBER_END) -> Iterator[tuple[bytes, bytes]]:
    """Yield key and stored value of the records of earlier rounds."""
    return tables.scan(SETTINGS, STAGED, STAGED + key(round))


def is_row(at: bytes) -> bool:
    """Whether a staged record at that position is a row, and no note of a former inode."""
    return at[8:9] != FORMER


def handle_in(record_key: bytes, stored: bytes) -> int:
    """Return the chunk that a staged record refers to; 0 for none."""
    at, value = record_key[len(STAGED) + 8 :], decode_blob(stored)
    is_extent = value and is_row(at) and site_rows.table_of(at) == EXTENTS
    return Extent.decode(value).handle if is_extent else 0


# -- the map of chunks


def _source(epoch: int, extent: Extent) -> bytes:
    cut = 0 if extent.cut_bytes is None else extent.cut_bytes + 1
    return key(epoch) + key(extent.handle) + key(cut)


def copy_of(tables: Readable, epoch: int, extent: Extent) -> int:
    """Return the own chunk that has the bytes of the source's extent; 0 for none."""
    stored = tables.get(SETTINGS, BY_SOURCE + _source(epoch, extent))
    return 0 if stored is None else decode_number(stored)


def note_copy(tables: Tables, epoch: int, extent: Extent, handle: int) -> None:
    forget_copy(tables, handle)
    forget_copy(tables, copy_of(tables, epoch, extent))
    tables.put(SETTINGS, BY_SOURCE + _source(epoch, extent), encode_number(handle))
    tables.put(SETTINGS, BY_OWN + key(handle), encode_blob(_source(epoch, extent)))


def forget_copy(tables: Tables, handle: int) -> None:
    stored = tables.get(SETTINGS, BY_OWN + key(handle))
    if stored is not None:
        tables.delete(SETTINGS, BY_SOURCE + decode_blob(stored))
        tables.delete(SETTINGS, BY_OWN + key(handle))
