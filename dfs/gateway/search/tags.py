"""Reads a file's tags and metadata, for the index and for the check of a hit.

Metadata are those of S3, whose keys are headers and so have no case, and the attributes `user.KEY`.
S3 shows the metadata of an object with a customer's key only with that key, so these are left out.

The index has a label for each key and for each pair: `t` or `m`, and a digest. So any bytes of any
length make one short token. A label only proposes a file; `Tags.satisfy` decides.
"""

import hashlib
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field

import msgspec

from dfs.client import Client
from dfs.files.encrypted import RECORD
from dfs.files.user_files import attribute_of
from dfs.messages.common import ROOT
from dfs.rules.namespace.xattrs import USER
from dfs.rules.search_query import Condition, SearchQuery

IGNORE = b"user.dfs.search"  # on a folder: nothing in it is indexed
DIGEST_BYTES = 12
_NOT_FOR_PEOPLE = (b"user.dfs.", b"user.dav.")
_CUSTOMER_KEY = "customer"

Pairs = Iterable[tuple[bytes, bytes | None]]


class _Sealed(msgspec.Struct):
    kind: str = ""


class _Record(msgspec.Struct):
    """The part of S3's record that matters here."""

    meta: dict[str, str] = {}
    tags: dict[str, str] = {}
    sealed: _Sealed | None = None


@dataclass(slots=True)
class Tags:
    """What one file has. The keys of `attributes` lack the prefix `user.`."""

    s3_tags: dict[bytes, bytes] = field(default_factory=dict)
    s3_metadata: dict[bytes, bytes] = field(default_factory=dict)
    attributes: dict[bytes, bytes] = field(default_factory=dict)

    def satisfy(self, query: SearchQuery) -> bool:
        has_tags = all(_has(self.s3_tags, key, value) for key, value in query.tags)
        return has_tags and all(map(self._has_metadata, query.metadata))

    def _has_metadata(self, condition: Condition) -> bool:
        key, value = condition
        return _has(self.attributes, key, value) or _has(self.s3_metadata, key.lower(), value)

    def labels(self) -> list[str]:
        """Return the labels of all conditions that the file may satisfy."""
        metadata = [*self.s3_metadata.items(), *self.attributes.items()]
        of_keys = labels_of(
            tags=((key, None) for key in self.s3_tags),
            metadata=((key, None) for key, _ in metadata),
        )
        return of_keys + labels_of(tags=self.s3_tags.items(), metadata=metadata)


def _has(pairs: dict[bytes, bytes], key: bytes, value: bytes | None) -> bool:
    return key in pairs and value in (None, pairs[key])


def labels_of(*, tags: Pairs, metadata: Pairs) -> list[str]:
    """Return the labels of these conditions."""
    return [
        *(f"t{_digest(key, value)}" for key, value in tags),
        *(f"m{_digest(key.lower(), value)}" for key, value in metadata),
    ]


def _digest(key: bytes, value: bytes | None) -> str:
    pair = msgspec.msgpack.encode((key, value))
    return hashlib.blake2b(pair, digest_size=DIGEST_BYTES).hexdigest()


async def read_tags(client: Client, inode: int) -> Tags:
    """Return what a file has now. It checks no permissions. Raises ENOENT."""
    found = Tags()
    for name in await client.list_xattrs(inode, ROOT):
        is_of_user = name.startswith(USER) and not name.startswith(_NOT_FOR_PEOPLE)
        if not is_of_user and name != RECORD:
            continue
        if (value := await attribute_of(client, inode, name, ROOT)) is None:
            continue
        if is_of_user:
            found.attributes[name.removeprefix(USER)] = value
            continue
        with suppress(msgspec.DecodeError, UnicodeDecodeError):  # for S3, too, it counts as empty
            record = msgspec.json.decode(value, type=_Record)
            found.s3_tags = _encoded(record.tags)
            if record.sealed is None or record.sealed.kind != _CUSTOMER_KEY:
                found.s3_metadata = _encoded(record.meta)
    return found


def _encoded(pairs: dict[str, str]) -> dict[bytes, bytes]:
    return {key.encode(): value.encode() for key, value in pairs.items()}
