"""Finds the operation of a request by its method, path and query."""

from collections.abc import Awaitable, Callable, Mapping

from dfs.gateway.s3.api import (
    form_calls,
    listings,
    lock_calls,
    object_calls,
    removal_calls,
    settings_calls,
    upload_calls,
)
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.api.settings_calls import (
    CORS,
    ENCRYPTION,
    LIFECYCLE,
    PUBLIC_ACCESS,
    fixed,
    refused,
    removed,
    unchanged,
    without,
)
from dfs.gateway.s3.errors import S3Error
from dfs.net.http.connection import Request, Response

Handler = Callable[[Call], Awaitable[Response]]
Named = tuple[str, Handler]

_ONE_CLUSTER = "buckets are not replicated one by one: `dfs mirror` keeps a second site"
_NO_PAGES = "buckets are no web sites here"

# (method, subresource in the query) -> name and handler. "" means no subresource.
_BUCKET: Mapping[tuple[str, str], Named] = {
    ("GET", ""): ("ListObjects", listings.list_objects),
    ("GET", "versions"): ("ListObjectVersions", listings.list_versions),
    ("GET", "uploads"): ("ListMultipartUploads", upload_calls.list_uploads),
    ("GET", "location"): ("GetBucketLocation", settings_calls.location),
    ("GET", "versioning"): ("GetBucketVersioning", settings_calls.get_versioning),
    ("GET", "acl"): ("GetBucketAcl", settings_calls.get_acl),
    ("GET", "policy"): ("GetBucketPolicy", settings_calls.get_policy),
    ("GET", "policyStatus"): ("GetBucketPolicyStatus", settings_calls.get_policy_status),
    ("GET", "tagging"): ("GetBucketTagging", settings_calls.get_tagging),
    ("GET", "cors"): ("GetBucketCors", CORS.get),
    ("GET", "lifecycle"): ("GetBucketLifecycleConfiguration", settings_calls.get_lifecycle),
    ("GET", "publicAccessBlock"): ("GetPublicAccessBlock", PUBLIC_ACCESS.get),
    ("GET", "ownershipControls"): ("GetBucketOwnershipControls", settings_calls.get_ownership),
    ("GET", "object-lock"): ("GetObjectLockConfiguration", settings_calls.get_lock),
    ("GET", "requestPayment"): (
        "GetBucketRequestPayment",
        fixed(
            "RequestPaymentConfiguration", {"Payer": "BucketOwner"}, "s3:GetBucketRequestPayment"
        ),
    ),
    ("GET", "logging"): (
        "GetBucketLogging",
        fixed("BucketLoggingStatus", {}, "s3:GetBucketLogging"),
    ),
    ("GET", "accelerate"): (
        "GetBucketAccelerateConfiguration",
        fixed("AccelerateConfiguration", {}, "s3:GetAccelerateConfiguration"),
    ),
    ("GET", "website"): (
        "GetBucketWebsite",
        without("NoSuchWebsiteConfiguration", "website", "s3:GetBucketWebsite"),
    ),
    ("GET", "replication"): (
        "GetBucketReplication",
        without(
            "ReplicationConfigurationNotFoundError", "replication", "s3:GetReplicationConfiguration"
        ),
    ),
    ("GET", "notification"): (
        "GetBucketNotificationConfiguration",
        settings_calls.get_notification,
    ),
    ("GET", "encryption"): ("GetBucketEncryption", ENCRYPTION.get),
    ("HEAD", ""): ("HeadBucket", settings_calls.head),
    ("PUT", ""): ("CreateBucket", settings_calls.create),
    ("PUT", "versioning"): ("PutBucketVersioning", settings_calls.put_versioning),
    ("PUT", "acl"): ("PutBucketAcl", settings_calls.put_acl),
    ("PUT", "policy"): ("PutBucketPolicy", settings_calls.put_policy),
    ("PUT", "tagging"): ("PutBucketTagging", settings_calls.put_tagging),
    ("PUT", "cors"): ("PutBucketCors", CORS.put),
    ("PUT", "lifecycle"): ("PutBucketLifecycleConfiguration", settings_calls.put_lifecycle),
    ("PUT", "publicAccessBlock"): ("PutPublicAccessBlock", PUBLIC_ACCESS.put),
    ("PUT", "ownershipControls"): ("PutBucketOwnershipControls", settings_calls.put_ownership),
    ("PUT", "object-lock"): ("PutObjectLockConfiguration", settings_calls.put_lock),
    ("PUT", "encryption"): ("PutBucketEncryption", ENCRYPTION.put),
    ("PUT", "notification"): (
        "PutBucketNotificationConfiguration",
        settings_calls.put_notification,
    ),
    ("PUT", "requestPayment"): (
        "PutBucketRequestPayment",
        unchanged(
            "RequestPaymentConfiguration", {"Payer": "BucketOwner"}, "s3:PutBucketRequestPayment"
        ),
    ),
    ("PUT", "logging"): (
        "PutBucketLogging",
        unchanged("BucketLoggingStatus", {}, "s3:PutBucketLogging"),
    ),
    ("PUT", "accelerate"): (
        "PutBucketAccelerateConfiguration",
        unchanged(
            "AccelerateConfiguration", {"Status": "Suspended"}, "s3:PutAccelerateConfiguration"
        ),
    ),
    ("PUT", "replication"): ("PutBucketReplication", refused("NotImplemented", _ONE_CLUSTER)),
    ("PUT", "website"): ("PutBucketWebsite", refused("NotImplemented", _NO_PAGES)),
    ("DELETE", ""): ("DeleteBucket", settings_calls.delete),
    ("DELETE", "policy"): ("DeleteBucketPolicy", settings_calls.delete_policy),
    ("DELETE", "tagging"): ("DeleteBucketTagging", settings_calls.delete_tagging),
    ("DELETE", "cors"): ("DeleteBucketCors", CORS.delete),
    ("DELETE", "encryption"): ("DeleteBucketEncryption", ENCRYPTION.delete),
    ("DELETE", "lifecycle"): ("DeleteBucketLifecycle", LIFECYCLE.delete),
    ("DELETE", "publicAccessBlock"): ("DeletePublicAccessBlock", PUBLIC_ACCESS.delete),
    ("DELETE", "ownershipControls"): (
        "DeleteBucketOwnershipControls",
        settings_calls.delete_ownership,
    ),
    ("DELETE", "website"): ("DeleteBucketWebsite", removed("s3:DeleteBucketWebsite")),
    ("DELETE", "replication"): (
        "DeleteBucketReplication",
        removed("s3:PutReplicationConfiguration"),
    ),
    ("POST", "delete"): ("DeleteObjects", removal_calls.delete_objects),
    ("POST", ""): ("PostObject", form_calls.post_object),
}

_OBJECT: Mapping[tuple[str, str], Named] = {
    ("GET", ""): ("GetObject", object_calls.get_object),
    ("GET", "acl"): ("GetObjectAcl", object_calls.get_acl),
    ("GET", "tagging"): ("GetObjectTagging", object_calls.get_tagging),
    ("GET", "attributes"): ("GetObjectAttributes", object_calls.get_attributes),
    ("GET", "retention"): ("GetObjectRetention", lock_calls.get_retention),
    ("GET", "legal-hold"): ("GetObjectLegalHold", lock_calls.get_legal_hold),
    ("GET", "uploadId"): ("ListParts", upload_calls.list_parts),
    ("HEAD", ""): ("HeadObject", object_calls.head_object),
    ("PUT", ""): ("PutObject", object_calls.put_object),
    ("PUT", "acl"): ("PutObjectAcl", object_calls.put_acl),
    ("PUT", "tagging"): ("PutObjectTagging", object_calls.put_tagging),
    ("PUT", "retention"): ("PutObjectRetention", lock_calls.put_retention),
    ("PUT", "legal-hold"): ("PutObjectLegalHold", lock_calls.put_legal_hold),
    ("PUT", "uploadId"): ("UploadPart", upload_calls.upload_part),
    ("POST", "restore"): ("RestoreObject", object_calls.restore_object),
    ("POST", "uploads"): ("CreateMultipartUpload", upload_calls.create),
    ("POST", "uploadId"): ("CompleteMultipartUpload", upload_calls.complete),
    ("DELETE", ""): ("DeleteObject", removal_calls.delete_object),
    ("DELETE", "tagging"): ("DeleteObjectTagging", object_calls.delete_tagging),
    ("DELETE", "uploadId"): ("AbortMultipartUpload", upload_calls.abort),
}

_COPIES: Mapping[str, Named] = {
    "PutObject": ("CopyObject", object_calls.copy_object),
    "UploadPart": ("UploadPartCopy", upload_calls.copy_part),
}
_SUBRESOURCES = frozenset(
    name for table in (_BUCKET, _OBJECT) for _, name in table if name
) | {"accelerate", "analytics", "inventory", "metrics", "replication", "select",
     "torrent", "website", "intelligent-tiering", "abac", "annotation", "default-storage-class",
     "metadataConfiguration", "metadataTable", "session"}  # fmt: skip


def operation_of(request: Request, bucket: str, key: str) -> Named:
    """The name and handler of the operation.

    Raises S3Error MethodNotAllowed or NotImplemented.
    """
    if not bucket:
        if request.method != "GET":
            raise S3Error("MethodNotAllowed", "the service itself can only be asked for buckets")
        return "ListBuckets", listings.list_buckets
    table = _OBJECT if key else _BUCKET
    named = next(filter(_SUBRESOURCES.__contains__, request.query), "") or _unheard_of(request)
    found = table.get((request.method, named))
    if found is None and named:
        text = f"{request.method} of {named!r} is not known here"
        raise S3Error("NotImplemented", text)
    if found is None:
        raise S3Error("MethodNotAllowed", f"{request.method} means nothing here")
    if found[0] == "ListObjects" and request.query.get("list-type") == "2":
        return "ListObjectsV2", listings.list_objects_v2
    if found[0] in _COPIES and "x-amz-copy-source" in request.headers:
        return _COPIES[found[0]]
    return found


def _unheard_of(request: Request) -> str:
    """An unknown subresource that the request wants to change, such as `?renameObject`.

    If it were ignored, the request would replace the object by an empty one, or delete it.
    """
    if request.method in ("GET", "HEAD"):
        return ""  # a read returns too much at worst; web pages add such names to bypass caches
    empty = (name for name, value in request.query.items() if not value)
    return next((n for n in empty if n != "versionId" and not n.lower().startswith("x-")), "")


def place_of(request: Request, domains: tuple[str, ...]) -> tuple[str, str]:
    """The bucket and the key of a request, from its path or host; "" for none."""
    path = request.path.removeprefix("/")
    if named := domains and _named_by_host(request, domains):
        return named, path
    bucket, _, key = path.partition("/")
    return bucket, key


def is_in_host(request: Request, domains: tuple[str, ...]) -> bool:
    """Whether the host names the bucket, and not the path."""
    return bool(_named_by_host(request, domains))


def _named_by_host(request: Request, domains: tuple[str, ...]) -> str:
    address = request.headers.get("host", "").lower()
    host = address.rpartition(":")[0] or address
    for domain in domains:
        if host.endswith(f".{domain}"):
            return host.removesuffix(f".{domain}")
    return ""
