"""Finds the object or version that a request names.

Invariant: whoever is refused learns nothing of it, and the audit trail records no use of it.
"""

import os

from dfs.client import origin
from dfs.gateway.s3.api.added_buckets import versions_shown
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.auth.policy_context import Context
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store.record import Found
from dfs.gateway.s3.store.versions import NULL


async def find_allowed(
    call: Call, action: str, permission: str, more: Context | None = None
) -> Found:
    """Return the call's object if the caller may do this with it. Raises S3Error."""
    try:
        found, is_old = await look_up(call, call.key, call.version_id)
    except _Deleted:
        if call.may("s3:ListBucket", "READ", {"s3:prefix": (call.key,)}):
            raise
        found, is_old = None, False  # the answer for a key that has never existed
    allowed = call.must_object(action, permission, found, more)
    if is_old:
        note_use_of_version(call, allowed, call.version_id)
    return allowed


class _Deleted(S3Error):
    pass


async def look_up(call: Call, key: str, version_id: str) -> tuple[Found | None, bool]:
    """Also returns whether it is an old version. Raises S3Error for a delete marker."""
    bucket = call.bucket
    current = await call.parts.objects.find(call.files, bucket, key)
    if not version_id or (current is not None and version_id == (current.record.id or NULL)):
        if current is None and bucket.keeps_versions:
            versions = await call.parts.versions.of_key(bucket, key)
            if versions and versions[0].is_marker:
                fields = {"x-amz-delete-marker": "true", "x-amz-version-id": versions[0].id}
                raise _Deleted("NoSuchKey", f"{key!r} was deleted", fields)
        return current, False
    for version in await versions_shown(call, key):
        if version.id == version_id:
            if version.is_marker:
                fields = {"x-amz-delete-marker": "true", "Allow": "DELETE"}
                raise _Deleted("MethodNotAllowed", "that version is a delete marker", fields)
            if version_id != NULL and version.found.is_rewritten:  # through another hard link
                break
            if not call.is_readable(current or await _last_object(call, key, version.found)):
                raise S3Error("AccessDenied", f"you may not read {key!r}")
            return version.found, True
    return None, False


async def _last_object(call: Call, key: str, default: Found) -> Found:
    """Return the newest version of a deleted key, whether or not the caller may know of it."""
    kept = await call.parts.versions.of_key(call.bucket, key)
    return next((one.found for one in kept if not one.is_marker), default)


def note_use_of_version(call: Call, found: Found, version_id: str) -> None:
    """Old versions have hidden names, of which the audit trail would record nothing."""
    directory, name = call.bucket.directory, os.fsencode(found.key)
    if call.operation.startswith(("Put", "Delete")):
        origin.note("xattr", directory, name, f"{call.operation} asked of version {version_id}")
    else:
        origin.note_read_of_version(found.attributes.inode, directory, name)
