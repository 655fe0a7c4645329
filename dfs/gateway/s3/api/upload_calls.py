"""The calls for multipart uploads."""

from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any

from dfs.gateway.s3 import xml
from dfs.gateway.s3.api import headers
from dfs.gateway.s3.api.added_buckets import may_list
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.api.listings import Asked, Names, page_of, raw
from dfs.gateway.s3.api.object_calls import (
    DOCUMENT_MAX_BYTES,
    describe,
    document,
    drop_null,
    is_private_file,
    reads_on,
    rules_of,
    source_of,
    wanted_kind,
)
from dfs.gateway.s3.auth.acls import owner_of
from dfs.gateway.s3.auth.policy_context import object_headers
from dfs.gateway.s3.checksums import COMBINED, HEADER, KINDS
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import encryption
from dfs.gateway.s3.store.classes import HEADER as CLASS_HEADER
from dfs.gateway.s3.store.objects import OF_OTHERS
from dfs.gateway.s3.store.record import Found
from dfs.gateway.s3.store.uploads import Completion, Part, Upload, Wanted
from dfs.gateway.s3.times import iso_time
from dfs.net.http.connection import Response, number_in

PAGE_MAX = 1000


async def create(call: Call) -> Response:
    """CreateMultipartUpload."""
    call.must("s3:PutObject", "WRITE")
    if call.key.encode("utf-8", "replace").decode() != call.key:
        raise S3Error("InvalidArgument", "the key of an upload in parts is UTF-8")
    kind = wanted_kind(call)
    is_whole = kind == "crc64nvme" or call.header("x-amz-checksum-type") == "FULL_OBJECT"
    if is_whole and kind and kind not in COMBINED:
        raise S3Error("InvalidRequest", f"a {kind} of the whole cannot be had from its parts")
    now_ns = call.parts.env.clock.wall_ns()
    record, sealer = await describe(call), await encryption.for_new(call)
    record.sealed = None if sealer is None else sealer.sealed
    upload = Upload(
        call.key, call.identity.uid, now_ns, record, checksum=kind, composite=not is_whole
    )
    upload.umask = OF_OTHERS if is_private_file(call, record.acl, call.identity.uid) else 0
    upload.said = object_headers(call.request.headers)
    id_ = await call.parts.uploads.begin(call.files, call.bucket, upload)
    fields = encryption.shown(call, record.sealed)
    if kind:
        fields |= {
            "x-amz-checksum-algorithm": kind.upper(),
            "x-amz-checksum-type": "FULL_OBJECT" if is_whole else "COMPOSITE",
        }
    answer = {"Bucket": call.bucket.name, "Key": call.key, "UploadId": id_}
    return document("InitiateMultipartUploadResult", answer, fields)


async def _upload(call: Call) -> Upload:
    await _must_go_on(call)
    upload = await _own(call)
    encryption.check_upload(call, upload.record.sealed)
    return upload


async def _must_go_on(call: Call) -> None:
    """Raise S3Error unless the caller may put the object for which this upload was begun."""
    try:
        upload = await call.parts.uploads.find(call.bucket, call.key, call.query("uploadId"))
        call.said = upload.said
    except S3Error:
        done = await _done(call)
        if done is not None and _may_have_written(call, done):
            call.must_be_within_limits("s3:PutObject")
            return  # the upload is complete, so only its answer is repeated
    call.must("s3:PutObject", "WRITE")


def _may_have_written(call: Call, found: Found) -> bool:
    is_given_away = call.bucket.ownership == "BucketOwnerPreferred"
    is_writer = found.attributes.uid == call.identity.uid
    return is_writer or (is_given_away and not call.identity.is_anonymous)


async def _own(call: Call) -> Upload:
    """The upload. If the file system decides on permissions, the caller must have begun it."""
    upload = await call.parts.uploads.find(call.bucket, call.key, call.query("uploadId"))
    if call.bucket.as_mounted and call.identity.uid not in (0, upload.owner):
        raise S3Error("AccessDenied", "that upload is somebody else's")
    return upload


async def upload_part(call: Call) -> Response:
    """UploadPart."""
    upload, payload = await _upload(call), call.payload
    number, length = call.number("partNumber"), payload.length_bytes
    if length is None:
        raise S3Error("MissingContentLength", "a part has to say how long it is")
    if upload.checksum:
        payload.want(upload.checksum)
    sealer = await encryption.for_old(call, upload.record.sealed)
    part = await call.parts.uploads.put_part(
        call.bucket, upload, number, payload.pieces(), length, payload, sealer
    )
    sums = {HEADER + kind: value for kind, value in part.sums.items()}
    fields = encryption.shown(call, upload.record.sealed)
    return Response(200, {"ETag": f'"{part.etag}"', **sums, **fields})


@reads_on
async def copy_part(call: Call) -> Response:
    """UploadPartCopy."""
    upload, number = await _upload(call), call.number("partNumber")
    sealer = await encryption.for_old(call, upload.record.sealed)
    origin = await source_of(call)
    if origin.own_class and CLASS_HEADER not in (upload.said or {}):
        text = f"the object would lose the key of its storage class {origin.own_class[1]}"
        raise S3Error("InvalidRequest", f"{text}: name a class when you begin the upload")
    source = origin.found
    start, stop = 0, source.size_bytes
    given = call.header("x-amz-copy-source-range")
    if given:
        chosen = headers.range_of(given, source.size_bytes)
        last = given.rpartition("-")[2]
        if chosen is None or not last.isascii() or not last.isdigit():
            raise S3Error("InvalidArgument", "x-amz-copy-source-range is bytes=FIRST-LAST")
        if int(last) >= source.size_bytes:
            raise S3Error("InvalidRange", f"the source has {source.size_bytes} bytes")
        start, stop = chosen
    await call.parts.uploads.restrict(call.bucket, upload, origin.umask)
    async with aclosing(origin.pieces(call, start, stop)) as data:
        part = await call.parts.uploads.put_part(
            call.bucket, upload, number, data, stop - start, None, sealer
        )
    sums = {f"Checksum{kind.upper()}": value for kind, value in part.sums.items()}
    answer = {"LastModified": iso_time(part.modified_ns), "ETag": f'"{part.etag}"', **sums}
    return document("CopyPartResult", answer, encryption.shown(call, upload.record.sealed))


async def complete(call: Call) -> Response:
    """CompleteMultipartUpload. If it is repeated after it has succeeded, the answer is the same."""
    await _must_go_on(call)
    call.payload.ignore_sums()
    wanted = _completion(call, await call.payload.whole(DOCUMENT_MAX_BYTES))
    try:
        upload = await _own(call)
        encryption.check_upload(call, upload.record.sealed)
        await encryption.for_old(call, upload.record.sealed)
        async with call.notice("ObjectCreated:CompleteMultipartUpload") as notice:
            found = await call.parts.uploads.complete(
                call.files,
                call.bucket,
                upload,
                wanted,
                rules_of(call, notice, upload.record, upload.umask),
            )
            await drop_null(call)
    except S3Error as error:
        done = await _done(call) if error.code == "NoSuchUpload" else None
        if done is None:
            raise
        found = done
    return _completed(call, found)


def _completion(call: Call, body: bytes) -> Completion:
    """The parts and checksums that the client names. Raises S3Error."""
    parts = xml.items(xml.read(body, "CompleteMultipartUpload").get("Part"))
    try:
        wanted = [Wanted(int(p["PartNumber"]), str(p["ETag"]), _sums_in(p)) for p in parts]
    except KeyError, TypeError, ValueError:
        raise S3Error("MalformedXML", "each Part has a PartNumber and an ETag") from None
    if not wanted:
        raise S3Error("MalformedXML", "an upload is completed with a Part at least")
    sums = {kind: call.header(HEADER + kind) for kind in KINDS if call.header(HEADER + kind)}
    value = call.header("x-amz-mp-object-size")
    size_bytes = number_in(value)
    if value and size_bytes is None:
        raise S3Error("InvalidRequest", f"x-amz-mp-object-size is {value!r}, and no number")
    return Completion(wanted, sums, size_bytes)


def _sums_in(part: dict[str, Any]) -> dict[str, str]:
    fields = {kind: part.get(f"Checksum{kind.upper()}") for kind in KINDS}
    return {kind: str(value) for kind, value in fields.items() if value}


async def _done(call: Call) -> Found | None:
    """The object that the upload has become, if it still exists."""
    current = await call.parts.objects.find(call.files, call.bucket, call.key)
    old = await call.parts.versions.of_key(call.bucket, call.key)
    known = (one for one in (current, *(version.found for version in old)) if one is not None)
    return next((one for one in known if one.record.upload == call.query("uploadId") != ""), None)


def _completed(call: Call, found: Found) -> Response:
    fields = {f"Checksum{kind.upper()}": value for kind, value in found.sums.items()}
    if fields:
        fields["ChecksumType"] = "COMPOSITE" if found.record.composite else "FULL_OBJECT"
    answer = {
        "Location": call.address,
        "Bucket": call.bucket.name,
        "Key": call.key,
        "ETag": f'"{found.etag}"',
        **fields,
    }
    version = {"x-amz-version-id": found.record.id} if found.record.id else {}
    version |= encryption.shown(call, found.sealed)
    return document("CompleteMultipartUploadResult", answer, version)


async def abort(call: Call) -> Response:
    """AbortMultipartUpload."""
    call.must("s3:AbortMultipartUpload", "WRITE")
    upload = await _own(call)
    await call.parts.uploads.abort(call.bucket, upload)
    return Response(204)


async def list_parts(call: Call) -> Response:
    """ListParts."""
    call.must("s3:ListMultipartUploadParts", "READ")
    upload = await call.parts.uploads.find(call.bucket, call.key, call.query("uploadId"))
    if not await may_list(call, call.key, [upload.owner]):
        raise S3Error("AccessDenied", f"you may not list the directory of {call.key!r}")
    after, limit = call.number("part-number-marker", 0), call.number("max-parts", PAGE_MAX)
    limit = min(limit, PAGE_MAX)
    found = await call.parts.uploads.parts(call.bucket, upload, after)
    owner = call.owner_among(upload.owner, upload.record)
    answer: dict[str, Any] = {
        "Bucket": call.bucket.name,
        "Key": upload.key,
        "UploadId": upload.id,
        "Initiator": await owner_of(call, upload.owner),
        "Owner": await owner_of(call, owner),
        "StorageClass": await _class_of(call, upload),
        "PartNumberMarker": after,
        "NextPartNumberMarker": found[:limit][-1].number if found[:limit] else 0,
        "MaxParts": limit,
        "IsTruncated": len(found) > limit,
        "ChecksumAlgorithm": upload.checksum.upper() or None,
        "Part": [_shown(part) for part in found[:limit]],
    }
    return document("ListPartsResult", answer)


def _shown(part: Part) -> dict[str, Any]:
    return {
        "PartNumber": part.number,
        "LastModified": iso_time(part.modified_ns),
        "ETag": f'"{part.etag}"',
        "Size": part.size_bytes,
        **{f"Checksum{kind.upper()}": value for kind, value in part.sums.items()},
    }


async def list_uploads(call: Call) -> Response:
    """ListMultipartUploads."""
    call.must("s3:ListBucketMultipartUploads", "READ")
    names, limit = Names(call), min(call.number("max-uploads", PAGE_MAX), PAGE_MAX)
    key_marker, id_marker = call.query("key-marker"), call.query("upload-id-marker")
    prefix, delimiter = call.query("prefix"), call.query("delimiter")
    wanted = Asked(raw(prefix), raw(delimiter), raw(key_marker), limit)
    page = await page_of(wanted, _behind(call, key_marker, id_marker))
    last = page.objects[-1] if page.objects else None
    answer: dict[str, Any] = {
        "Bucket": call.bucket.name,
        "KeyMarker": names(key_marker),
        "UploadIdMarker": id_marker,
        "NextKeyMarker": names(page.last) or None,
        "NextUploadIdMarker": last.id if last is not None and last.key == page.last else None,
        "Delimiter": names(delimiter) or None,
        "Prefix": names(prefix),
        "EncodingType": names.encoding,
        "MaxUploads": limit,
        "IsTruncated": page.is_truncated,
        "Upload": [await _listed(call, upload, names) for upload in page.objects],
        "CommonPrefixes": [{"Prefix": names(one)} for one in page.prefixes],
    }
    return document("ListMultipartUploadsResult", answer)


async def _behind(call: Call, key: str, id_: str) -> AsyncIterator[tuple[bytes, Upload]]:
    """The uploads after that key, in order. With an `id_`, also later uploads of the same key."""
    all_ = await call.parts.uploads.all(call.bucket, raw(call.query("prefix")))
    # That upload has ended meanwhile.
    seen = bool(id_) and id_ not in {upload.id for upload in all_}
    for upload in all_:
        is_behind = raw(upload.key) > raw(key) or (upload.key == key and seen)
        if is_behind and await may_list(call, upload.key, [upload.owner]):
            yield raw(upload.key), upload
        seen = seen or upload.id == id_


async def _listed(call: Call, upload: Upload, names: Names) -> dict[str, Any]:
    owner = await owner_of(call, upload.owner)
    return {
        "Key": names(upload.key),
        "UploadId": upload.id,
        "Initiator": owner,
        "Owner": owner,
        "StorageClass": await _class_of(call, upload),
        "Initiated": iso_time(upload.begun_ns),
    }


async def _class_of(call: Call, upload: Upload) -> str:
    return await call.parts.objects.classes_of(upload.directory).name(upload.record.storage_class)
