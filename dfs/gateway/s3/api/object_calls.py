"""The calls for single objects: reading, writing, copying, and what is stored beside the bytes."""

import errno
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import dataclass, replace
from functools import partial
from typing import Any
from urllib.parse import unquote, unquote_plus

from dfs.errors import ChangedError, Failure
from dfs.gateway.s3 import xml
from dfs.gateway.s3.api import headers
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.api.finding import find_allowed
from dfs.gateway.s3.auth import acls, authorization
from dfs.gateway.s3.auth.policy_context import of_tags
from dfs.gateway.s3.checksums import HEADER, KINDS, Sums
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import classes, encryption, lifecycle, locks, non_utf8_keys, object_grants
from dfs.gateway.s3.store.cipher import Sealer
from dfs.gateway.s3.store.notifications import Notice
from dfs.gateway.s3.store.objects import OF_OTHERS, Rules
from dfs.gateway.s3.store.record import Found, Grant, Record, decode
from dfs.gateway.s3.store.restored import opened, to_read
from dfs.gateway.s3.store.versions import NULL
from dfs.gateway.s3.times import http_time, iso_time
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import SetAttributes
from dfs.net.http.connection import Pieces, Response, number_in
from dfs.rules.namespace.storage_classes import key_of
from dfs.runtime import Buffer

Handler = Callable[[Call], Awaitable[Response]]

DOCUMENT_MAX_BYTES = 4 << 20
TAGS_MAX_BYTES = 64 << 10  # limit for the tags of an object in any encoding
_RESPONSES = tuple(f"response-{name}" for name in headers.KEPT if not name.startswith("x-amz-"))
READ_ATTEMPTS = 10  # attempts to read an object that is being replaced
_CHANGING = (  # headers that justify a copy of an object onto itself
    "x-amz-tagging-directive",
    classes.HEADER,
    "x-amz-website-redirect-location",
    "x-amz-checksum-algorithm",
    encryption.HEADER,
)


# -- reading


async def get_object(call: Call) -> Response:
    """GetObject. The answer is one object to its end, whatever happens to it meanwhile."""
    for _ in range(READ_ATTEMPTS):
        found = await find_allowed(call, "s3:GetObject", "READ")
        _refuse_missing_part(call, found)
        found, sealer = await to_read(call, found)
        response, start, stop = described(call, found)
        try:
            of_class = await _class_headers(call, found)
            small = None if sealer else await call.parts.objects.cached(call.files, found)
            if small is not None and len(small) == found.size_bytes:
                response.body = small if stop - start == len(small) else small[start:stop]
            elif found.record.sealed is None and not found.record.is_object:
                response = await _of_present_version(call, found)
            else:
                response.pieces = await _plain(call, found, sealer, start, stop)
            response.headers |= of_class
            return response
        except Failure as failure:
            if failure.errno not in (errno.ENOENT, errno.ESTALE):
                raise  # otherwise the object was just replaced
    raise S3Error("SlowDown", "the object is replaced all the time; try again")


def _refuse_missing_part(call: Call, found: Found) -> None:
    """For an encrypted object, this error comes before that of a missing key."""
    if found.record.sealed and found.is_as_written and (number := call.query("partNumber")):
        _part(found, number, {})


async def _of_present_version(call: Call, found: Found) -> Response:
    """The answer for a plain file, which a mount may be writing to."""

    def answer(file: Attributes) -> tuple[Response, int, int]:
        present = replace(found, attributes=file)
        if call.version_id not in ("", NULL) and present.is_rewritten:
            raise ChangedError
        return described(call, present)

    version = await call.parts.objects.version(call.files, found, lambda file: answer(file)[1:])
    try:
        response, start, stop = answer(version.attributes)
    except BaseException:
        await version.close()
        raise
    response.pieces = version.content(start, stop)
    return response


async def _plain(call: Call, found: Found, sealer: Sealer | None, start: int, stop: int) -> Pieces:
    """The object's decrypted bytes."""
    content = await call.parts.objects.content(call.files, found, start, stop)
    return content if sealer is None else sealer.open(content, start)


async def head_object(call: Call) -> Response:
    """HeadObject."""
    found = await find_allowed(call, "s3:GetObject", "READ")
    found, _ = await to_read(call, found)
    response = described(call, found)[0]
    response.headers |= await _class_headers(call, found)
    return response


async def _class_headers(call: Call, found: Found) -> dict[str, str]:
    name = await call.parts.objects.classes_of(found.directory).shown(call.bucket, found)
    restored = {"x-amz-restore": 'ongoing-request="false"'} if name in classes.ARCHIVES else {}
    return {} if name == classes.STANDARD else {classes.HEADER: name, **restored}


async def restore_object(call: Call) -> Response:
    """RestoreObject. Every class can be read at once, so each object counts as restored."""
    await find_allowed(call, "s3:RestoreObject", "READ")
    body = await call.payload.whole(TAGS_MAX_BYTES)
    if body and xml.read(body, "RestoreRequest").keys() & {"SelectParameters", "OutputLocation"}:
        raise S3Error("NotImplemented", "there is no S3 Select: read the object with GetObject")
    return Response(200)


def described(call: Call, found: Found) -> tuple[Response, int, int]:
    """The answer without its body, and the range of bytes that belongs into it."""
    headers.check_read(call, found)
    fields = headers.shown(call, found) | lifecycle.shown_expiry(call.bucket.settings, found)
    query, size = call.request.query, found.size_bytes
    for name, value in query.items():
        if name in _RESPONSES:
            if call.identity.is_anonymous:
                text = "only signed requests may say how the answer is described"
                raise S3Error("InvalidRequest", text)
            fields[name.removeprefix("response-").title()] = value
    part = query.get("partNumber", "")
    chosen = _part(found, part, fields) if part else None
    if chosen is None and call.header("range") and headers.is_still(call, found):
        chosen = headers.range_of(call.header("range"), size)
    if chosen is None:
        return Response(200, fields, length_bytes=size), 0, size
    start, stop = chosen
    if start == stop:  # a part may be empty, a range may not
        return Response(200, fields, length_bytes=0), start, stop
    if part and found.record.part_sums[int(part) - 1 :]:
        kind = next(iter(found.record.sums))
        fields[HEADER + kind] = found.record.part_sums[int(part) - 1]
        fields[f"{HEADER}type"] = "COMPOSITE" if found.record.composite else "FULL_OBJECT"
    elif not part:
        for name in [name for name in fields if name.startswith(HEADER)]:
            del fields[name]  # that is the checksum of the whole object
    fields["Content-Range"] = f"bytes {start}-{stop - 1}/{size}"
    return Response(206, fields, length_bytes=stop - start), start, stop


def _part(found: Found, number: str, fields: dict[str, str]) -> tuple[int, int] | None:
    """The range of bytes that was this part of the upload."""
    count = found.record.part_count if found.is_as_written else 0
    if not 0 < (number_in(number) or 0) <= max(1, count):
        raise S3Error("InvalidPart", f"the object has {max(1, count)} parts")
    if not count:
        return None
    fields["x-amz-mp-parts-count"] = str(count)
    return found.record.part(int(number))


async def get_attributes(call: Call) -> Response:
    """GetObjectAttributes."""
    found = await find_allowed(call, "s3:GetObject", "READ")
    call.must_object("s3:GetObjectAttributes", "READ", found)
    found, _ = await to_read(call, found)
    asked = {name.strip() for name in call.header("x-amz-object-attributes").split(",")}
    sums = {f"Checksum{kind.upper()}": value for kind, value in found.sums.items()}
    if sums:
        sums["ChecksumType"] = "COMPOSITE" if found.record.composite else "FULL_OBJECT"
    known: dict[str, Any] = {
        "ETag": found.etag,
        "Checksum": sums or None,
        "ObjectParts": _parts(call, found.record) if found.record.parts else None,
        "StorageClass": await call.parts.objects.classes_of(found.directory).shown(
            call.bucket, found
        ),
        "ObjectSize": found.size_bytes,
    }
    if not asked <= known.keys():
        raise S3Error("InvalidArgument", f"x-amz-object-attributes are {', '.join(known)}")
    fields = {"Last-Modified": http_time(found.attributes.mtime_ns)} | _version(call, found)
    body = {name: value for name, value in known.items() if name in asked}
    return document("GetObjectAttributesResponse", body, fields)


def _parts(call: Call, record: Record) -> dict[str, Any]:
    """A page of the parts in which the object was uploaded."""
    limit = number_in(call.header("x-amz-max-parts", "1000"))
    after = number_in(call.header("x-amz-part-number-marker", "0"))
    if limit is None or after is None:
        raise S3Error("InvalidArgument", "max-parts and part-number-marker are numbers")
    limit = min(limit, 1000)
    last = min(record.part_count, after + limit)
    kind = next(iter(record.sums), "")
    shown = []
    for number in range(after + 1, last + 1):
        start, stop = record.part(number)
        part: dict[str, Any] = {"PartNumber": number, "Size": stop - start}
        if number <= len(record.part_sums):
            part[f"Checksum{kind.upper()}"] = record.part_sums[number - 1]
        shown.append(part)
    return {
        "PartsCount": record.part_count,
        "PartNumberMarker": after,
        "NextPartNumberMarker": last,
        "MaxParts": limit,
        "IsTruncated": last < record.part_count,
        "Part": shown,
    }


# -- writing


async def put_object(call: Call) -> Response:
    """PutObject."""
    call.must("s3:PutObject", "WRITE")
    payload, described = call.payload, await describe(call)

    def complete() -> Record:
        described.etag = encryption.etag_of(described.sealed, payload.md5)
        described.sums = payload.sums
        return described

    found = await store(
        call,
        await sealed(call, described, payload.pieces()),
        complete,
        "Put",
        described,
    )
    fields = {"ETag": f'"{found.etag}"', **headers.sums_of(found), **_version(call, found)}
    fields |= encryption.shown(call, found.sealed)
    return Response(200, fields | lifecycle.shown_expiry(call.bucket.settings, found))


async def describe(call: Call) -> Record:
    """The record for the object that the request makes. Raises S3Error."""
    call.must_be_free_to_say()
    record = headers.described(call)
    record.acl = await acls.of_headers(call, call.identity.uid, call.bucket.owner)
    record.bucket = call.bucket.name
    record.lock = locks.of_headers(call)
    asked = call.header(classes.HEADER)
    known = await call.parts.objects.classes_at(call.bucket, call.key)
    record.storage_class = await known.asked(asked, call.bucket, call.key)
    record.class_name = "" if record.storage_class is None else asked.upper()
    return record


async def sealed(call: Call, record: Record, data: AsyncIterator[Buffer]) -> AsyncIterator[Buffer]:
    """The bytes to write for a new object. If they are encrypted, the record says how."""
    sealer = await encryption.for_new(call)
    if sealer is None:
        return data
    record.sealed = sealer.sealed
    return sealer.seal(data)


async def store(
    call: Call,
    data: AsyncIterator[Buffer],
    complete: Callable[[], Record],
    how: str,
    record: Record,
    umask: int = 0,
) -> Found:
    """Put the object. The replaced version is kept if the bucket keeps versions."""
    async with call.notice(f"ObjectCreated:{how}") as notice:
        rules = rules_of(call, notice, record, umask)
        found = await call.parts.objects.put(
            call.files, call.bucket, call.key, data, complete, rules
        )
        await drop_null(call)
        return found


async def drop_null(call: Call) -> None:
    """Remove older null versions after a put, if the bucket no longer keeps versions."""
    if call.bucket.versioning == "Suspended":
        await call.parts.versions.drop_null(call.bucket, call.key)


class _Archive:
    """Keeps the replaced version, by the bucket's settings at that moment."""

    def __init__(self, call: Call) -> None:
        self._call = call

    async def is_needed(self) -> bool:
        return (await self._call.parts.buckets.find(self._call.bucket.name)).keeps_versions

    async def prepare(self, current: Found | None, new: Found) -> None:
        """Prepare the replacement. The new version's id is made here, so that it is the newest."""
        call, versions = self._call, self._call.parts.versions
        bucket = await call.parts.buckets.find(call.bucket.name)
        if current is not None and not current.record.is_object:
            await versions.keep(bucket, current)
        new.record.id = versions.new_id() if bucket.versioning == "Enabled" else ""
        await call.files.set_record(new.attributes.inode, new.record.encode())


def rules_of(call: Call, notice: Notice, record: Record, umask: int = 0) -> Rules:
    """The checks and steps before a new object replaces an old one."""
    check = partial(headers.check_write, call) if headers.has_write_condition(call) else None
    taker = call.bucket.owner if call.bucket.ownership == "BucketOwnerPreferred" else None
    is_private = is_private_file(call, record.acl, call.identity.uid)
    return Rules(
        check,
        _Archive(call),
        notice,
        taker,
        still=call.request.still,
        storage_class=record.storage_class,
        umask=OF_OTHERS if is_private else umask,
        is_private=is_private,
    )


def is_private_file(call: Call, acl: tuple[Grant, ...] | None, owner: int) -> bool:
    """Whether the ACL admits only the owner, in a bucket where file permissions must say so."""
    is_private = acl is not None and all(grant.who == f"uid:{owner}" for grant in acl)
    return is_private and call.bucket.as_mounted and not call.key.endswith("/")


def _version(call: Call, found: Found) -> dict[str, str]:
    return {"x-amz-version-id": found.record.id} if found.record.id else {}


async def source_of(call: Call) -> Source:
    """The source of a copy, in any bucket. Raises S3Error."""
    source = call.header("x-amz-copy-source").partition("?")
    path = unquote_plus(source[0], errors="surrogateescape").removeprefix("/")
    bucket_name, _, key = path.partition("/")
    if not bucket_name or not key:
        raise S3Error("InvalidArgument", "x-amz-copy-source is BUCKET/KEY")
    version_id = unquote(source[2].removeprefix("versionId="))
    origin = Call(
        call.parts,
        call.request,
        call.identity,
        "GetObject",
        bucket_name,
        key,
        call.payload,
        call.files.anew(),
    )
    origin.version = version_id
    await origin.open_bucket("x-amz-source-expected-bucket-owner")
    origin.key = key = await non_utf8_keys.meant(origin.files, origin.bucket, key)
    found = await find_allowed(origin, "s3:GetObject", "READ")
    if found.record.tags and _copies_tags(call):
        origin.must_object("s3:GetObjectTagging", "READ", found)
        call.must_not_be_denied("s3:PutObjectTagging", of_tags(found.record.tags))
        call.must_be_within_limits("s3:PutObjectTagging", of_tags(found.record.tags))
    headers.check_read(call, found, "x-amz-copy-source-")
    umask = 0
    if origin.bucket.as_mounted and call.bucket.as_mounted:  # elsewhere S3's rules decide
        umask = await call.parts.objects.umask_for_copy(found, call.bucket, call.key)
    own_class = await _class_to_keep(call, found) if _is_same_key(origin, call) else None
    return Source(*await opened(call, found, "copy-source-"), umask=umask, own_class=own_class)


def _is_same_key(one: Call, other: Call) -> bool:
    return (one.bucket.name, one.key) == (other.bucket.name, other.key)


async def _class_to_keep(call: Call, found: Found) -> tuple[int, str] | None:
    """Return the number and name of the object's class, if it has a key that its directory lacks.

    Programs copy an object onto itself to change its metadata, or to bring back a version.
    """
    known, own = await call.parts.objects.classes_at(call.bucket, call.key), found.attributes
    if not key_of(own.storage_class) or key_of(await known.given(call.bucket, call.key)):
        return None
    return own.storage_class, await known.name(own.storage_class)


def _copies_tags(call: Call) -> bool:
    directive = call.header("x-amz-tagging-directive", "COPY").upper()
    return call.operation == "CopyObject" and directive != "REPLACE"


@dataclass(frozen=True, slots=True)
class Source:
    """The source of a copy, and what decrypts it."""

    found: Found
    sealer: Sealer | None
    umask: int = 0  # for the copy
    own_class: tuple[int, str] | None = None  # see `_class_to_keep`

    async def pieces(self, call: Call, start: int, stop: int) -> AsyncGenerator[Buffer]:
        """Its decrypted bytes."""
        async with aclosing(await _plain(call, self.found, self.sealer, start, stop)) as pieces:
            async for piece in pieces:
                yield piece
                await call.request.still()  # clients give up after a minute of silence

    def is_as_good(self, new: Sealer | None) -> bool:
        """Whether its stored bytes can be used for a copy with this encryption."""
        old = self.sealer
        if old is None or new is None:
            return old is new
        return (old.sealed.kind, old.secret) == (new.sealed.kind, new.secret)


def reads_on(copy: Handler) -> Handler:
    """Repeat a copy whose source was replaced just before it was opened."""

    async def copy_again(call: Call) -> Response:
        for _ in range(READ_ATTEMPTS):
            try:
                return await copy(call)
            except Failure as failure:
                if failure.errno not in (errno.ENOENT, errno.ESTALE):
                    raise
        raise S3Error("SlowDown", "the source is replaced all the time; try again")

    return copy_again


@reads_on
async def copy_object(call: Call) -> Response:
    """CopyObject. Chunks are shared, unless the copy has another class, encryption or checksum."""
    call.must("s3:PutObject", "WRITE")
    origin, record = await source_of(call), await describe(call)
    source = origin.found
    replaces = call.header("x-amz-metadata-directive", "COPY").upper() == "REPLACE"
    is_same = (source.key, source.directory) == (call.key, await _directory(call))
    changes = replaces or source.record.id or any(call.header(name) for name in _CHANGING)
    new, kind = await encryption.for_new(call), wanted_kind(call)
    if is_same and not changes and origin.is_as_good(new):
        text = "a copy onto itself has to change something: metadata, say"
        raise S3Error("InvalidRequest", text)
    if origin.own_class and not call.header(classes.HEADER):
        record.storage_class, record.class_name = origin.own_class
    old = decode(source.record.encode())
    if not replaces:
        record.headers, record.meta = old.headers, old.meta
    if _copies_tags(call):
        record.tags = old.tags
    record.etag, record.sums, record.composite = source.etag, source.sums, old.composite
    has_sum = not kind or (kind in source.sums and not old.composite)
    if origin.is_as_good(new) and has_sum and await _has_class(call, source, record):
        record.sealed = source.sealed
        async with call.notice("ObjectCreated:Copy") as notice:
            found = await call.parts.objects.copy(
                call.files,
                source,
                call.bucket,
                call.key,
                record,
                rules_of(call, notice, record, origin.umask),
            )
            await drop_null(call)
    else:
        found = await _copied_anew(call, origin, record, new, kind)
    fields = _version(call, found) | encryption.shown(call, found.sealed)
    if source.record.id:
        fields["x-amz-copy-source-version-id"] = source.record.id
    sums = {f"Checksum{kind.upper()}": value for kind, value in found.sums.items()}
    modified = iso_time(call.parts.env.clock.wall_ns())
    answer = {"LastModified": modified, "ETag": f'"{found.etag}"', **sums}
    return document("CopyObjectResult", answer, fields)


async def _has_class(call: Call, source: Found, record: Record) -> bool:
    """Whether the source has the class of its copy. Shared chunks would stay in the source's."""
    wanted = record.storage_class
    if wanted is None:
        wanted = await call.parts.objects.classes.given(call.bucket, call.key)
    return source.record.is_object or source.attributes.storage_class == wanted


async def _copied_anew(
    call: Call, origin: Source, record: Record, new: Sealer | None, kind: str
) -> Found:
    """Copy the bytes, for another class or encryption, or for a checksum of this `kind`."""
    sums = Sums((kind,) if kind else ())
    record.sealed = None if new is None else new.sealed

    async def hashed(data: AsyncIterator[Buffer]) -> AsyncIterator[Buffer]:
        async for piece in data:
            sums.update(piece)
            yield piece

    def complete() -> Record:
        record.etag = encryption.etag_of(record.sealed, sums.md5)
        if kind:
            record.sums, record.composite = sums.encoded(), False
        return record

    async with aclosing(origin.pieces(call, 0, origin.found.size_bytes)) as data:
        written = hashed(data) if new is None else new.seal(hashed(data))
        return await store(call, written, complete, "Copy", record, origin.umask)


def wanted_kind(call: Call) -> str:
    """The kind of checksum that the new object should have; "" if none is named. Raises S3Error."""
    kind = call.header("x-amz-checksum-algorithm").lower()
    if kind and kind not in KINDS:
        raise S3Error("InvalidRequest", f"checksums are {', '.join(KINDS)}")
    return kind


async def _directory(call: Call) -> int:
    found = await call.parts.objects.find(call.files, call.bucket, call.key)
    return 0 if found is None else found.directory


# -- what is stored beside the bytes


async def get_acl(call: Call) -> Response:
    """GetObjectAcl."""
    found = await find_allowed(call, "s3:GetObjectAcl", "READ_ACP")
    owner = call.owner_of(found)
    acl = object_grants.acl_of(found, call.bucket)
    if acl is None or call.bucket.ownership == "BucketOwnerEnforced":
        acl = authorization.canned("private", owner, call.bucket.owner)
    body = await acls.document(call, owner, acl)
    return Response(200, {"Content-Type": "application/xml"}, body)


async def put_acl(call: Call) -> Response:
    """PutObjectAcl."""
    found = await find_allowed(call, "s3:PutObjectAcl", "WRITE_ACP")
    is_taken_over = not call.bucket.as_mounted and object_grants.is_foreign(found, call.bucket)
    owner = call.bucket.owner if is_taken_over else found.attributes.uid
    acl = await acls.of_headers(call, owner, call.bucket.owner)
    if acl is None:
        named, acl = await acls.of_document(call, await call.payload.whole(DOCUMENT_MAX_BYTES))
        if named != owner:
            raise S3Error("AccessDenied", "an ACL does not change the owner")
    granted = acl

    def change(record: Record) -> None:
        record.acl, record.bucket = granted, call.bucket.name

    if owner != found.attributes.uid:  # or its writer would own it again
        await call.files.change(SetAttributes(found.attributes.inode, ROOT, uid=owner))
    if is_private_file(call, acl, owner):
        await call.parts.objects.make_private(call.files, found.attributes.inode)
    await call.parts.objects.describe_anew(call.files, found, change)
    return Response(200, _version(call, found))


async def get_tagging(call: Call) -> Response:
    """GetObjectTagging."""
    found = await find_allowed(call, "s3:GetObjectTagging", "READ")
    return document("Tagging", tag_set(found.record.tags), _version(call, found))


def tag_set(tags: dict[str, str]) -> dict[str, Any]:
    """Tags in the form for documents."""
    return {"TagSet": {"Tag": [{"Key": k, "Value": v} for k, v in sorted(tags.items())]}}


@xml.expected("Tagging")
def tags_in(body: bytes, most: int = headers.TAGS_MAX) -> dict[str, str]:
    """The tags in a document. Raises S3Error."""
    pairs = [
        (str(tag.get("Key", "")), str(tag.get("Value", "")))
        for tag in xml.items((xml.read(body, "Tagging").get("TagSet") or {}).get("Tag"))
    ]
    return headers.checked_tags(pairs, most)


async def put_tagging(call: Call) -> Response:
    """PutObjectTagging."""
    # The limit protects against large bodies, since anybody may send them.
    tags = tags_in(await call.payload.whole(TAGS_MAX_BYTES))
    found = await find_allowed(call, "s3:PutObjectTagging", "WRITE", of_tags(tags))
    return await _tag(call, found, tags, 200)


async def _tag(call: Call, found: Found, tags: dict[str, str], status: int) -> Response:
    def change(record: Record) -> None:
        record.tags = tags

    await call.parts.objects.describe_anew(call.files, found, change)
    return Response(status, _version(call, found))


async def delete_tagging(call: Call) -> Response:
    """DeleteObjectTagging."""
    found = await find_allowed(call, "s3:DeleteObjectTagging", "WRITE")
    return await _tag(call, found, {}, 204)


def document(root: str, value: dict[str, Any], fields: dict[str, str] | None = None) -> Response:
    """An answer with a document."""
    return Response(
        200, {"Content-Type": "application/xml"} | (fields or {}), xml.write(root, value)
    )
