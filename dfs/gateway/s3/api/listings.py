"""The calls that list buckets, objects and versions."""

import re
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import quote, urlencode

from dfs.gateway.s3.api.added_buckets import versions_shown
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.api.object_calls import document
from dfs.gateway.s3.auth import acls
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import record as records
from dfs.gateway.s3.store.cipher import CUSTOMER
from dfs.gateway.s3.store.record import Found
from dfs.gateway.s3.store.sections import Section
from dfs.gateway.s3.store.versions import NULL, Version
from dfs.gateway.s3.store.walk import SLASH, Walk, text
from dfs.gateway.s3.times import iso_time
from dfs.net.http.connection import Response, number_in

KEYS_MAX = 1000
BUCKETS_MAX = 10_000
_ELEMENT = re.compile(r"[A-Za-z0-9._-]+")  # other names of metadata cannot be those of elements


def raw(key: str) -> bytes:
    """A key as bytes, in which form keys are sorted."""
    return key.encode("utf-8", "surrogateescape")


@dataclass(slots=True)
class Page:
    """One page of a listing. `last` is its last key or common prefix, if more follows."""

    objects: list[Any] = field(default_factory=list)
    prefixes: list[str] = field(default_factory=list)
    last: str = ""
    is_truncated: bool = False

    def __len__(self) -> int:
        return len(self.objects) + len(self.prefixes)


@dataclass(frozen=True, slots=True)
class Asked:
    """The part of a bucket that is asked for."""

    prefix: bytes
    delimiter: bytes
    after: bytes  # only keys after this one
    limit: int
    start_at: bytes = b""  # alternatively, keys from this one on

    def enters(self, directory: bytes) -> bool:
        """Whether the listing needs the contents of a directory, given as a key with a final /."""
        if not directory.startswith(self.prefix):
            return self.prefix.startswith(directory)
        return self.delimiter != b"/" or b"/" not in directory[len(self.prefix) :]

    @property
    def start(self) -> bytes:
        behind = self.after + b"\0" if self.after else b""
        return max(self.prefix, self.start_at or behind)

    def rolled_up(self, key: bytes) -> bytes:
        """The common prefix that replaces the key in the listing; b"" if the key is
        listed itself."""
        at = key.find(self.delimiter, len(self.prefix)) if self.delimiter else -1
        return key[: at + len(self.delimiter)] if at >= 0 else b""


def asked(call: Call, after: str) -> Asked:
    """The part of the bucket that a request asks for. Raises S3Error InvalidArgument."""
    limit = min(call.number("max-keys", KEYS_MAX), KEYS_MAX)
    return Asked(raw(call.query("prefix")), raw(call.query("delimiter")), raw(after), limit)


async def page_of(wanted: Asked, keys: AsyncIterator[tuple[bytes, Any]]) -> Page:
    """Make a page from sorted keys."""
    page = Page()
    if not wanted.limit:
        return page
    async for key, item in keys:
        if not key.startswith(wanted.prefix):
            if key > wanted.prefix:
                break
            continue
        common = wanted.rolled_up(key)
        if common and (common <= wanted.after or page.prefixes[-1:] == [text(common)]):
            continue
        if len(page) == wanted.limit:
            page.is_truncated = True
            break
        page.last = text(common or key)
        found = getattr(item, "found", item)
        records.claim(b"" if common else found.record.encode(), page.last)
        if common:
            page.prefixes.append(page.last)
        else:
            page.objects.append(item)
    return page


async def _objects(call: Call, wanted: Asked) -> AsyncIterator[tuple[bytes, Found]]:
    walk = Walk(call.files, wanted.enters, max(1, wanted.limit))
    begun: dict[Section, set[bytes]] = {}
    async for found in walk.keys(call.bucket.directory, wanted.start):
        key = raw(found.key)
        if found.record.implicit and not found.record.is_object:
            section = await call.parts.buckets.sections.of_key(call.bucket.section, found.key)
            if section not in begun:
                begun[section] = await _directories_of_uploads(call, section)
            if key in begun[section] and not await _has_objects(call, found.key):
                continue
        yield key, found


async def _directories_of_uploads(call: Call, section: Section) -> set[bytes]:
    """The directories above unfinished uploads. They may contain nothing else."""
    keys = [raw(upload.key) for upload in await call.parts.uploads.in_section(section)]
    return {key[: at + 1] for key in keys for at in range(len(key)) if key[at] == SLASH[0]}


async def _has_objects(call: Call, directory: str) -> bool:
    walk = Walk(call.files, lambda _: True, 1)
    async for found in walk.keys(call.bucket.directory, raw(directory)):
        return found.key.startswith(directory)
    return False


class Names:
    """Encodes keys as the client has asked."""

    def __init__(self, call: Call) -> None:
        self.encoding = call.query("encoding-type") or None
        if self.encoding not in (None, "url"):
            raise S3Error("InvalidArgument", "the only encoding-type is url")

    def __call__(self, key: str) -> str:
        return quote(raw(key), safe="/") if self.encoding else key


async def list_objects(call: Call) -> Response:
    """ListObjects."""
    call.must("s3:ListBucket", "READ")
    names, marker = Names(call), call.query("marker")
    wanted = asked(call, marker)
    page = await page_of(wanted, _objects(call, wanted))
    answer: dict[str, Any] = {
        "Name": call.bucket.name,
        "Prefix": names(call.query("prefix")),
        "Marker": names(marker),
        "MaxKeys": wanted.limit,
        "Delimiter": names(call.query("delimiter")) or None,
        "EncodingType": names.encoding,
        "IsTruncated": page.is_truncated,
        "NextMarker": names(page.last) if page.is_truncated else None,
    }
    answer |= await _contents(call, page, names, with_owner=True)
    return document("ListBucketResult", answer)


async def list_objects_v2(call: Call) -> Response:
    """ListObjectsV2. The continuation token is the last key, so any gateway can continue."""
    call.must("s3:ListBucket", "READ")
    names = Names(call)
    token, start_after = call.request.query.get("continuation-token"), call.query("start-after")
    wanted = asked(call, _untoken(token) if token else start_after)
    page = await page_of(wanted, _objects(call, wanted))
    answer: dict[str, Any] = {
        "Name": call.bucket.name,
        "Prefix": names(call.query("prefix")),
        "MaxKeys": wanted.limit,
        "KeyCount": len(page),
        "Delimiter": names(call.query("delimiter")) or None,
        "EncodingType": names.encoding,
        "StartAfter": names(start_after) or None,
        "ContinuationToken": token,
        "IsTruncated": page.is_truncated,
        "NextContinuationToken": raw(page.last).hex() if page.is_truncated else None,
    }
    with_owner = call.query("fetch-owner") == "true"
    answer |= await _contents(call, page, names, with_owner=with_owner)
    return document("ListBucketResult", answer)


def _untoken(token: str) -> str:
    try:
        return text(bytes.fromhex(token))
    except ValueError:
        raise S3Error("InvalidArgument", "The continuation token provided is incorrect") from None


async def _contents(call: Call, page: Page, names: Names, *, with_owner: bool) -> dict[str, Any]:
    contents = []
    for found in page.objects:
        shown = {"Key": names(found.key), **await _described(call, found)}
        shown |= _for_minio(call, found)
        if with_owner:
            shown["Owner"] = await acls.owner_of(call, call.owner_of(found))
        contents.append(shown)
    prefixes = [{"Prefix": names(prefix)} for prefix in page.prefixes]
    return {"Contents": contents, "CommonPrefixes": prefixes}


async def _described(call: Call, found: Found) -> dict[str, Any]:
    found = call.as_seen(found)
    kinds = [kind.upper() for kind in found.sums]
    return {
        "LastModified": iso_time(found.attributes.mtime_ns),
        "ETag": f'"{found.etag}"',
        "ChecksumAlgorithm": kinds or None,
        "Size": found.size_bytes,
        "StorageClass": await call.parts.objects.classes_of(found.directory).shown(
            call.bucket, found
        ),
    }


def _for_minio(call: Call, found: Found, version_id: str = "") -> dict[str, Any]:
    """MinIO's `metadata=true` adds the metadata and tags that the caller may read."""
    shown: dict[str, Any] = {}
    if call.query("metadata") != "true":
        return shown
    record, alone = found.record, replace(call, key=found.key, version=version_id)
    with suppress(S3Error):
        alone.must_object("s3:GetObject", "READ", found)
        if record.sealed is None or record.sealed.kind != CUSTOMER:
            meta = {f"X-Amz-Meta-{name.title()}": value for name, value in record.meta.items()}
            pairs = (record.headers | meta).items()
            shown["UserMetadata"] = {name: one for name, one in pairs if _ELEMENT.fullmatch(name)}
    with suppress(S3Error):
        alone.must_object("s3:GetObjectTagging", "READ", found)
        shown["UserTags"] = urlencode(record.tags) or None
    return shown


# -- versions


async def _versions(call: Call, wanted: Asked) -> AsyncIterator[tuple[bytes, list[Any]]]:
    """All keys with their versions, the current one first."""
    old = call.parts.versions.keys(call.bucket, wanted.start, wanted.prefix)
    next_old = await anext(old, None)
    async for key, found in _objects(call, wanted):
        while next_old is not None and raw(next_old) < key:
            yield raw(next_old), await _old(call, next_old, None)
            next_old = await anext(old, None)
        if next_old is not None and raw(next_old) == key:
            yield key, await _old(call, next_old, found)
            next_old = await anext(old, None)
        else:
            yield key, [found]
    while next_old is not None:
        yield raw(next_old), await _old(call, next_old, None)
        next_old = await anext(old, None)


async def _old(call: Call, key: str, current: Found | None) -> list[Any]:
    kept: list[Any] = await versions_shown(call, key)
    if current is None:
        return kept
    # It may also be stored as an old version already, because it is about to be replaced.
    inode = current.attributes.inode
    return [current, *(v for v in kept if v.found.attributes.inode != inode)]


@dataclass(frozen=True, slots=True)
class _Listed:
    """One version on a page."""

    found: Found
    id: str
    is_latest: bool
    is_marker: bool


async def _each_version(
    call: Call, wanted: Asked, marker: str, id_marker: str
) -> AsyncIterator[tuple[bytes, _Listed]]:
    """All versions of all keys. For the marker's key, only those after the version `id_marker`."""
    async for key, versions in _versions(call, wanted):
        passes = not id_marker or key != raw(marker)
        for place, one in enumerate(versions):
            is_old = isinstance(one, Version)
            id_ = one.id if is_old else one.record.id or NULL
            is_behind = NULL not in (id_, id_marker) and id_ > id_marker  # newer ids sort first
            passes = passes or is_behind
            if passes:
                found, is_marker = one.found if is_old else one, is_old and one.is_marker
                # If the file was removed on a mount, only old versions are left, and none is the
                # current one.
                is_latest = place == 0 and (is_marker or not is_old)
                yield key, _Listed(found, id_, is_latest, is_marker)
            passes = passes or id_ == id_marker


async def list_versions(call: Call) -> Response:
    """ListObjectVersions."""
    call.must("s3:ListBucketVersions", "READ")
    names, marker, id_marker = (
        Names(call),
        call.query("key-marker"),
        call.query("version-id-marker"),
    )
    wanted = asked(call, marker)
    if id_marker:  # the marker's key may have more versions
        wanted = replace(wanted, after=b"", start_at=raw(marker))
    page = await page_of(wanted, _each_version(call, wanted, marker, id_marker))
    last = page.objects[-1] if page.objects else None
    goes_on = page.is_truncated and last is not None and last.found.key == page.last
    shown = [(one.is_marker, await _shown_version(call, one, names)) for one in page.objects]
    answer: dict[str, Any] = {
        "Name": call.bucket.name,
        "Prefix": names(call.query("prefix")),
        "KeyMarker": names(marker),
        "VersionIdMarker": id_marker,
        "MaxKeys": wanted.limit,
        "Delimiter": names(call.query("delimiter")) or None,
        "EncodingType": names.encoding,
        "IsTruncated": page.is_truncated,
        "NextKeyMarker": names(page.last) if page.is_truncated else None,
        "NextVersionIdMarker": last.id if last is not None and goes_on else None,
        "Version": [each for is_marker, each in shown if not is_marker],
        "DeleteMarker": [each for is_marker, each in shown if is_marker],
        "CommonPrefixes": [{"Prefix": names(prefix)} for prefix in page.prefixes],
    }
    return document("ListVersionsResult", answer)


async def _shown_version(call: Call, one: _Listed, names: Names) -> dict[str, Any]:
    found = one.found
    shown = {"Key": names(found.key), "VersionId": one.id, "IsLatest": one.is_latest}
    if one.is_marker:
        shown["LastModified"] = iso_time(found.attributes.mtime_ns)
    else:
        shown |= await _described(call, found)
        shown |= _for_minio(call, found, one.id)
    shown["Owner"] = await acls.owner_of(call, call.owner_of(found))
    return shown


# -- buckets


async def list_buckets(call: Call) -> Response:
    """ListBuckets."""
    if call.identity.is_anonymous:
        raise S3Error("AccessDenied", "only who has a key can have buckets")
    prefix, token = call.query("prefix"), call.query("continuation-token")
    limit = number_in(call.query("max-buckets")) or BUCKETS_MAX
    owned = call.listed_within_limits(await call.parts.buckets.owned_by(call.identity))
    found = [b for b in owned if b.name.startswith(prefix) and b.name > token]
    shown = [{"Name": b.name, "CreationDate": iso_time(b.created_ns)} for b in found[:limit]]
    answer: dict[str, Any] = {
        "Owner": await acls.owner_of(call, call.identity.uid),
        "Buckets": {"Bucket": shown},
        "ContinuationToken": found[limit - 1].name if len(found) > limit else None,
        "Prefix": prefix or None,
    }
    return document("ListAllMyBucketsResult", answer)
