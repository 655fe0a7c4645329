"""The calls that remove objects."""

import errno
import os
from typing import Any

from dfs.client import origin
from dfs.errors import Failure, ignoring
from dfs.gateway.s3 import xml
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.api.object_calls import DOCUMENT_MAX_BYTES, document
from dfs.gateway.s3.errors import S3Error, of_failure
from dfs.gateway.s3.store import directories, locks
from dfs.gateway.s3.store.non_utf8_keys import meant
from dfs.gateway.s3.store.objects import ATTEMPTS, Check
from dfs.gateway.s3.store.paths import can_be, split
from dfs.gateway.s3.store.record import Found
from dfs.gateway.s3.store.versions import NULL
from dfs.gateway.s3.times import seconds_of
from dfs.net.http.connection import Response
from dfs.tasks.parallel import for_each

DELETED_AT_ONCE = 1000
AT_A_TIME = 16


async def delete_object(call: Call) -> Response:
    """DeleteObject."""
    call.must("s3:DeleteObject", "WRITE")
    about = {
        "ETag": call.header("if-match"),
        "Size": call.header("x-amz-if-match-size"),
        "LastModifiedTime": call.header("x-amz-if-match-last-modified-time"),
    }
    id_, is_marker = await remove(call, call.key, call.version_id, _expected(call, about))
    headers = {"x-amz-version-id": id_} if id_ else {}
    if is_marker:
        headers["x-amz-delete-marker"] = "true"
    return Response(204, headers)


async def remove(
    call: Call, key: str, version_id: str, check: Check | None = None
) -> tuple[str, bool]:
    """Remove an object or one version.

    Returns the id of the version that was removed or made, and whether that is a delete marker.
    `check` is called with exactly the object that is removed.
    """
    keeps_versions = _keeps_versions(call, key)
    reason = "LifecycleExpiration" if call.operation == "LifecycleExpiration" else "ObjectRemoved"
    how = "DeleteMarkerCreated" if keeps_versions and not version_id else "Delete"
    async with call.notice(f"{reason}:{how}", key) as notice:
        for _ in range(ATTEMPTS):
            current = await call.parts.objects.find(call.files, call.bucket, key)
            if check is not None:
                await _check(call, key, version_id, current, check)
            if current is not None or keeps_versions:
                await notice.begin()
            done = None
            with ignoring(errno.ENOENT):  # another client has removed it, or a directory above it
                done = await _remove(call, key, version_id, current)
            if done is not None:
                await call.files.commit()
                if current is not None or keeps_versions:
                    notice.done(done[0])
                return done
        raise S3Error("OperationAborted", "others change this object all the time; try again")


def _keeps_versions(call: Call, key: str) -> bool:
    """Whether the key can have versions. Directories, and keys that cannot exist, have none."""
    return call.bucket.keeps_versions and not key.endswith("/") and can_be(key)


async def _check(
    call: Call, key: str, version_id: str, current: Found | None, check: Check
) -> None:
    """Check what would be removed: an object, a delete marker, or nothing."""
    if current is not None and version_id in ("", current.record.id or NULL):
        check(current)
        return
    for version in await call.parts.versions.of_key(call.bucket, key):
        if version_id in ("", version.id):
            if version_id or not version.is_marker:
                check(version.found)
                return
            raise S3Error("PreconditionFailed", "the object is deleted already")
    check(None)


async def _remove(
    call: Call, key: str, version_id: str, current: Found | None
) -> tuple[str, bool] | None:
    """Try to remove it. None if another object is there by now."""
    bucket, versions, objects = call.bucket, call.parts.versions, call.parts.objects
    if not _keeps_versions(call, key):
        if version_id not in ("", NULL):
            return "", False
        if current is None:
            if key.endswith("/") and can_be(key):
                await directories.remove(call.files, bucket.directory, split(key)[0])
            return "", False
        await locks.check(call, current)
        return ("", False) if await objects.delete(call.files, bucket, current) else None
    if current is not None:
        await call.files.must_remove(current.directory, current.attributes)
    if not version_id:
        id_ = await _hide(call, key, current)
        if bucket.versioning == "Suspended":
            await versions.drop_null(bucket, key, but=id_)
        return id_, True
    if current is not None and version_id == (current.record.id or NULL):
        await locks.check(call, current)
        is_gone = await versions.bring_back(bucket, key, current)
        is_gone = is_gone or await objects.delete(call.files, bucket, current)
        if is_gone:  # an interrupted PUT may have kept it as an old version
            await versions.drop(bucket, current, judged=current.record.lock)
        return (version_id, False) if is_gone else None
    for version in await versions.of_key(bucket, key):
        if version.id == version_id:
            await locks.check(call, version.found)
            _check_owner(call, version.found.attributes.uid)
            is_gone = await versions.remove(bucket, version)
            if is_gone:
                origin.note("purge", bucket.directory, os.fsencode(key), f"version {version_id}")
            current = await objects.find(call.files, bucket, key)
            is_back = current is not None and (current.record.id or NULL) == version_id
            return (version_id, version.is_marker) if is_gone and not is_back else None
    return version_id, False


async def _hide(call: Call, key: str, current: Found | None) -> str:
    """Replace the object by a delete marker, and keep it as an old version."""
    bucket, versions, objects = call.bucket, call.parts.versions, call.parts.objects
    if current is None:
        if bucket.as_mounted:
            await call.files.must_remove(bucket.directory)
        return await versions.mark_deleted(bucket, key)
    inode = current.attributes.inode
    await objects.release(call.files, inode)
    try:
        await versions.keep(bucket, current)
        id_ = await versions.mark_deleted(bucket, key)
        # If the object was replaced meanwhile, the new one is newer than the marker.
        await objects.delete(call.files, bucket, current, is_kept=True)
    finally:
        await objects.guard(call.files, inode)
    return id_


def _check_owner(call: Call, owner: int) -> None:
    """Check the owner of an old version, in buckets where the file system decides on
    permissions."""
    if call.bucket.as_mounted and call.identity.uid not in (0, owner, call.bucket.owner):
        raise S3Error("AccessDenied", "that version is somebody else's")


async def delete_objects(call: Call) -> Response:
    """DeleteObjects. Each object is deleted as if it were the only one."""
    body = xml.read(await call.payload.whole(DOCUMENT_MAX_BYTES), "Delete")
    wanted = xml.items(body.get("Object"))
    if not 0 < len(wanted) <= DELETED_AT_ONCE:
        raise S3Error("MalformedXML", f"1 to {DELETED_AT_ONCE} objects are deleted at once")
    if not all(isinstance(one, dict) and one.get("Key") for one in wanted):
        # Checked before any object is deleted.
        raise S3Error("MalformedXML", "each Object has a Key")
    results: list[tuple[str, dict[str, Any]]] = [("", {})] * len(wanted)

    async def delete(place: int) -> None:
        results[place] = await _delete_one(call, wanted[place])

    await for_each(range(len(wanted)), delete, at_once=AT_A_TIME)
    is_quiet = body.get("Quiet") == "true"
    answer = {
        "Deleted": [] if is_quiet else [entry for kind, entry in results if kind == "Deleted"],
        "Error": [entry for kind, entry in results if kind == "Error"],
    }
    return document("DeleteResult", answer)


async def _delete_one(call: Call, one: dict[str, Any]) -> tuple[str, dict[str, Any]]:
    key, version_id = str(one["Key"]), str(one.get("VersionId", ""))
    fields: dict[str, Any] = {"Key": key, "VersionId": version_id or None}
    try:
        alone = Call(
            call.parts, call.request, call.identity, "DeleteObject", call.bucket_name, key,
            call.payload, call.files, call.bucket,
        )  # fmt: skip
        alone.version = version_id
        alone.key = key = await meant(call.files, call.bucket, key)
        alone.must("s3:DeleteObject", "WRITE")
        id_, is_marker = await remove(alone, key, version_id, _expected(call, one))
    except (S3Error, Failure) as error:
        refused = error if isinstance(error, S3Error) else of_failure(error)
        return "Error", fields | {"Code": refused.code, "Message": refused.message}
    if is_marker:
        fields |= {"DeleteMarker": True, "DeleteMarkerVersionId": id_}
    return "Deleted", fields


def _expected(call: Call, one: dict[str, Any]) -> Check | None:
    """The check for an entry that names the object by its ETag, size or time; None if it does not.

    With an ETag the object has to exist. So of two clients that delete the same object, only one
    succeeds.
    """
    etag, size = one.get("ETag"), one.get("Size")
    modified = seconds_of(str(one.get("LastModifiedTime") or ""))
    if not (etag or size or modified):
        return None

    def check(found: Found | None) -> None:
        if found is None and etag:
            raise S3Error("NoSuchKey", "there is no such object any more")
        if found is None:
            return
        same = (
            str(etag or "*").strip('"') in ("*", call.as_seen(found).etag)
            and str(size or found.size_bytes) == str(found.size_bytes)
            and modified in (None, found.attributes.mtime_ns // 10**9)
        )
        if not same:
            raise S3Error("PreconditionFailed", "the object is another one")

    return check
