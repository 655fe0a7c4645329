"""The calls about buckets and their configurations.

Most configurations are documents that are checked, stored with the bucket, and returned unchanged.
Other modules apply them (`authorization`, `cors`, `lifecycle`).
"""

import json
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from dfs.gateway.s3 import xml
from dfs.gateway.s3.api import cors
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.api.headers import checked_tags
from dfs.gateway.s3.api.object_calls import DOCUMENT_MAX_BYTES, document, tag_set, tags_in
from dfs.gateway.s3.auth import acls, authorization
from dfs.gateway.s3.auth.policy import texts
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import encryption, events, lifecycle, locks, upkeep
from dfs.gateway.s3.store.access_settings import LIFECYCLE_CALLER, encode_caller
from dfs.gateway.s3.store.buckets import Bucket
from dfs.net.http.connection import Response

REGION = "us-east-1"  # region of buckets whose creator has named none
_LOCATION = "LocationConstraint"
_REGION = re.compile("[A-Za-z0-9-]{1,63}")
POLICY_MAX_BYTES = 20 << 10
BUCKET_TAGS_MAX = 50
_OWNERSHIP = ("BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter")


async def create(call: Call) -> Response:
    """CreateBucket."""
    if call.identity.is_anonymous:
        raise S3Error("AccessDenied", "only who has a key can have buckets")
    call.must_be_within_limits("s3:CreateBucket")
    region, tags = _wishes_in(await call.payload.whole(DOCUMENT_MAX_BYTES))
    if tags:
        call.must_be_within_limits("s3:PutBucketTagging")
    uid = call.identity.uid
    granted = await acls.of_headers(call, uid, uid)
    acl = granted or authorization.canned("private", uid, uid)
    has_locks = call.header("x-amz-bucket-object-lock-enabled").lower() == "true"
    ownership = call.header("x-amz-object-ownership")
    if ownership and ownership not in _OWNERSHIP:
        raise S3Error("InvalidArgument", f"ownership is {', '.join(_OWNERSHIP)}")
    if ownership == "BucketOwnerEnforced" and len(acl) > 1:
        text = "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting"
        raise S3Error("InvalidBucketAclWithObjectOwnership", text)
    if any(grant.who != f"uid:{uid}" for grant in acl):
        call.must_be_within_limits("s3:PutBucketAcl")
    if has_locks:
        call.must_be_within_limits("s3:PutBucketObjectLockConfiguration")
    if ownership:
        call.must_be_within_limits("s3:PutBucketOwnershipControls")
    if call.identity.has_self_made_key and not await call.parts.key_ring.allows_self_made_buckets():
        await _must_exist(call)
    bucket = await call.parts.buckets.create(call.bucket_name, call.identity, acl, locks=has_locks)
    if ownership or region or tags:

        def change(bucket: Bucket) -> None:
            bucket.ownership = ownership or bucket.ownership
            if region:
                bucket.settings.setdefault(_LOCATION, region)
            if tags:
                bucket.settings.setdefault("Tagging", tags)

        await call.parts.buckets.change(bucket.name, change)
    return Response(200, {"Location": f"/{bucket.name}"})


async def _must_exist(call: Call) -> None:
    """Programs create their bucket before each upload, so that is answered as usual."""
    try:
        await call.parts.buckets.find(call.bucket_name)
    except S3Error:
        remedy = "ask for a bucket, or for `dfs s3 key self-service --create-buckets`"
        text = f"only keys from the operator create buckets here: {remedy}"
        raise S3Error("AccessDenied", text) from None


@xml.expected("CreateBucketConfiguration")
def _wishes_in(body: bytes) -> tuple[str, dict[str, str]]:
    """The region and the tags in a request. An invalid region counts as none."""
    parsed = xml.read(body, "CreateBucketConfiguration") if body else {}
    listed = xml.items((parsed.get("Tags") or {}).get("Tag"))
    pairs = [(str(tag["Key"]), str(tag.get("Value", ""))) for tag in listed]
    region = parsed.get(_LOCATION)
    is_valid = isinstance(region, str) and _REGION.fullmatch(region)
    return str(region) if is_valid else "", checked_tags(pairs, BUCKET_TAGS_MAX)


async def head(call: Call) -> Response:
    """HeadBucket."""
    call.must("s3:ListBucket", "READ")
    return Response(200, {"x-amz-bucket-region": call.bucket.settings.get(_LOCATION, REGION)})


async def delete(call: Call) -> Response:
    """DeleteBucket."""
    call.must("s3:DeleteBucket")
    async for key in call.parts.versions.keys(call.bucket, b""):
        if await call.parts.versions.of_key(call.bucket, key):
            raise S3Error("BucketNotEmpty", f"there are old versions of {key!r}")
    if call.bucket.as_mounted:  # its directory stays
        for upload in await call.parts.uploads.all(call.bucket):
            await call.parts.uploads.purge(call.bucket, upload)
    await call.parts.buckets.delete(call.bucket)
    await _update_status(call)
    return Response(204)


async def location(call: Call) -> Response:
    """GetBucketLocation: the region that the creator has named.

    It is empty for Amazon's first region.
    """
    call.must("s3:GetBucketLocation")
    region = call.bucket.settings.get(_LOCATION, REGION)
    shown = "" if region == REGION else region
    body = f'<{_LOCATION} xmlns="{xml.NAMESPACE}">{shown}</{_LOCATION}>'
    return Response(200, {"Content-Type": "application/xml"}, xml.DECLARATION + body.encode())


# -- versioning, access


async def get_versioning(call: Call) -> Response:
    """GetBucketVersioning."""
    call.must("s3:GetBucketVersioning")
    return document("VersioningConfiguration", {"Status": call.bucket.versioning or None})


async def put_versioning(call: Call) -> Response:
    """PutBucketVersioning."""
    call.must("s3:PutBucketVersioning")
    body = xml.read(await call.payload.whole(DOCUMENT_MAX_BYTES), "VersioningConfiguration")
    status = body.get("Status")
    if status not in ("Enabled", "Suspended"):
        raise S3Error("MalformedXML", "the Status of versioning is Enabled or Suspended")
    if "Enabled" in (body.get("MfaDelete"), body.get("MFADelete")):
        raise S3Error("NotImplemented", "there are no MFA devices here")
    if call.bucket.locks and status != "Enabled":
        raise S3Error("InvalidBucketState", "a bucket with object lock keeps versions")
    await _assign(call, "versioning", status)
    return Response(200)


async def get_acl(call: Call) -> Response:
    """GetBucketAcl."""
    call.must("s3:GetBucketAcl", "READ_ACP")
    bucket = call.bucket
    acl = bucket.acl
    if acl is None:
        acl = authorization.canned("private", bucket.owner, bucket.owner)
    body = await acls.document(call, bucket.owner, acl)
    return Response(200, {"Content-Type": "application/xml"}, body)


async def put_acl(call: Call) -> Response:
    """PutBucketAcl."""
    call.must("s3:PutBucketAcl", "WRITE_ACP")
    owner = call.bucket.owner
    acl = await acls.of_headers(call, owner, owner)
    if acl is None:
        named, acl = await acls.of_document(call, await call.payload.whole(DOCUMENT_MAX_BYTES))
        if named != owner:
            raise S3Error("AccessDenied", "an ACL does not change the owner")
    await _assign(call, "acl", acl)
    return Response(200)


def _must_manage_policy(call: Call, action: str) -> None:
    """No Deny keeps the owner or root from correcting the policy."""
    call.must_be_within_limits(action)
    if call.identity.uid not in (0, call.bucket.owner) or call.identity.is_anonymous:
        call.must(action)


async def get_policy(call: Call) -> Response:
    """GetBucketPolicy."""
    _must_manage_policy(call, "s3:GetBucketPolicy")
    if call.bucket.policy is None:
        raise S3Error("NoSuchBucketPolicy", "The bucket policy does not exist")
    body = json.dumps(call.bucket.policy).encode()
    return Response(200, {"Content-Type": "application/json"}, body)


async def put_policy(call: Call) -> Response:
    """PutBucketPolicy."""
    _must_manage_policy(call, "s3:PutBucketPolicy")
    policy = texts.decoded(await call.payload.whole(POLICY_MAX_BYTES))
    authorization.check_policy(policy, call.bucket.name)
    block = call.bucket.settings.get("PublicAccessBlockConfiguration", {})
    if block.get("BlockPublicPolicy") == "true" and authorization.is_public_policy(policy):
        raise S3Error("AccessDenied", "the bucket takes no public policies")
    await _assign(call, "policy", policy)
    return Response(204)


async def delete_policy(call: Call) -> Response:
    """DeleteBucketPolicy."""
    _must_manage_policy(call, "s3:DeleteBucketPolicy")
    await _assign(call, "policy", None)
    return Response(204)


async def get_policy_status(call: Call) -> Response:
    """GetBucketPolicyStatus."""
    call.must("s3:GetBucketPolicyStatus")
    policy = texts.of_bucket(call.bucket.policy, call.bucket.name).policy
    is_public = authorization.is_public(call.bucket.acl or ())
    is_public = is_public or authorization.is_public_policy(policy)
    return document("PolicyStatus", {"IsPublic": is_public})


async def get_ownership(call: Call) -> Response:
    """GetBucketOwnershipControls."""
    call.must("s3:GetBucketOwnershipControls")
    if not call.bucket.ownership:
        text = "The bucket ownership controls were not found"
        raise S3Error("OwnershipControlsNotFoundError", text)
    return document("OwnershipControls", {"Rule": {"ObjectOwnership": call.bucket.ownership}})


async def put_ownership(call: Call) -> Response:
    """PutBucketOwnershipControls."""
    call.must("s3:PutBucketOwnershipControls")
    body = xml.read(await call.payload.whole(DOCUMENT_MAX_BYTES), "OwnershipControls")
    with xml.expected("OwnershipControls"):
        wanted = body["Rule"]["ObjectOwnership"]
    if wanted not in _OWNERSHIP:
        raise S3Error("MalformedXML", f"ObjectOwnership is {', '.join(_OWNERSHIP)}")
    others = [g for g in call.bucket.acl or () if g.who != f"uid:{call.bucket.owner}"]
    if wanted == "BucketOwnerEnforced" and others:
        text = "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting"
        raise S3Error("InvalidBucketAclWithObjectOwnership", text)
    await _assign(call, "ownership", wanted)
    return Response(200)


async def delete_ownership(call: Call) -> Response:
    """DeleteBucketOwnershipControls."""
    call.must("s3:PutBucketOwnershipControls")
    await _assign(call, "ownership", "")
    return Response(204)


async def get_tagging(call: Call) -> Response:
    """GetBucketTagging."""
    call.must("s3:GetBucketTagging")
    tags = call.bucket.settings.get("Tagging")
    if not tags:
        raise S3Error("NoSuchTagSet", "The TagSet does not exist")
    return document("Tagging", tag_set(tags))


async def put_tagging(call: Call) -> Response:
    """PutBucketTagging."""
    call.must("s3:PutBucketTagging")
    tags = tags_in(await call.payload.whole(DOCUMENT_MAX_BYTES), BUCKET_TAGS_MAX)
    await _set(call, "Tagging", tags)
    return Response(204)


async def delete_tagging(call: Call) -> Response:
    """DeleteBucketTagging."""
    call.must("s3:PutBucketTagging")
    await _set(call, "Tagging", None)
    return Response(204)


async def _assign(call: Call, field: str, value: object) -> None:
    """Change one field of the bucket."""
    await call.parts.buckets.change(call.bucket.name, lambda bucket: setattr(bucket, field, value))
    await _update_status(call)


async def _update_status(call: Call) -> None:
    """Call it after a change of the bucket. `call.bucket` is still as it was before."""
    if upkeep.may_be_named(call.bucket):
        parts = call.parts
        await upkeep.Upkeep(parts.env, parts.objects.client, parts.buckets).publish_notes()


async def _set(call: Call, name: str, value: Any) -> None:
    def change(bucket: Bucket) -> None:
        bucket.settings[name] = value
        if value is None:
            del bucket.settings[name]

    await call.parts.buckets.change(call.bucket.name, change)


# -- configurations that are stored unchanged


def _block(body: bytes) -> dict[str, Any]:
    names = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
    parsed = xml.read(body, "PublicAccessBlockConfiguration")
    block = {name: str(parsed.get(name) or "false").strip().lower() for name in names}
    if not set(block.values()) <= {"true", "false"}:
        raise S3Error("MalformedXML", f"each of {', '.join(names)} is true or false")
    return block


@dataclass(frozen=True, slots=True)
class Kept:
    """A configuration: its root element, its check, and the error if there is none."""

    root: str
    parse: Callable[[bytes], dict[str, Any]]
    action: str  # the name after s3:Get and s3:Put
    missing: tuple[str, str]
    deletes_with: str = ""
    check: Callable[[Call, dict[str, Any]], Awaitable[None]] | None = None  # against the cluster

    async def get(self, call: Call) -> Response:
        """Return the configuration."""
        call.must(f"s3:Get{self.action}")
        value = call.bucket.settings.get(self.root)
        if value is None:
            raise S3Error(*self.missing)
        return document(self.root, value)

    async def put(self, call: Call) -> Response:
        """Check and store the configuration."""
        call.must(f"s3:Put{self.action}")
        value = self.parse(await call.payload.whole(DOCUMENT_MAX_BYTES))
        if self.check is not None:
            await self.check(call, value)
        await _set(call, self.root, value)
        return Response(200)

    async def delete(self, call: Call) -> Response:
        """Remove the configuration."""
        call.must(f"s3:Put{self.action}")
        await _set(call, self.root, None)
        return Response(204)


CORS = Kept(
    cors.CONFIGURATION,
    cors.configuration_in,
    "BucketCORS",
    ("NoSuchCORSConfiguration", "The CORS configuration does not exist"),
)
ENCRYPTION = Kept(
    encryption.CONFIGURATION,
    encryption.configuration_in,
    "EncryptionConfiguration",
    (
        "ServerSideEncryptionConfigurationNotFoundError",
        "The server side encryption configuration was not found",
    ),
    check=encryption.check_default,
)
LIFECYCLE = Kept(
    lifecycle.CONFIGURATION,
    lifecycle.configuration_in,
    "LifecycleConfiguration",
    ("NoSuchLifecycleConfiguration", "The lifecycle configuration does not exist"),
)
# Programs wait until they can read this back.
_LEAST = "x-amz-transition-default-minimum-object-size"
_LEAST_DEFAULT = "all_storage_classes_128K"


async def get_lifecycle(call: Call) -> Response:
    """GetBucketLifecycleConfiguration."""
    response = await LIFECYCLE.get(call)
    response.headers[_LEAST] = call.bucket.settings.get(_LEAST, _LEAST_DEFAULT)
    return response


async def put_lifecycle(call: Call) -> Response:
    """PutBucketLifecycleConfiguration."""
    call.must(f"s3:Put{LIFECYCLE.action}")
    value = LIFECYCLE.parse(await call.payload.whole(DOCUMENT_MAX_BYTES))
    for name in lifecycle.classes_in(value):
        await call.parts.objects.classes_of(call.bucket.directory).named(name, call.bucket)
    least = call.header(_LEAST, _LEAST_DEFAULT)
    settings = {LIFECYCLE.root: value, _LEAST: least}
    if call.bucket.as_mounted:
        settings[LIFECYCLE_CALLER] = encode_caller(call.identity.credentials)
    await call.parts.buckets.change(call.bucket.name, lambda one: one.settings.update(settings))
    return Response(200, {_LEAST: least})


PUBLIC_ACCESS = Kept(
    "PublicAccessBlockConfiguration",
    _block,
    "BucketPublicAccessBlock",
    ("NoSuchPublicAccessBlockConfiguration", "The public access block does not exist"),
)


async def get_notification(call: Call) -> Response:
    """GetBucketNotificationConfiguration."""
    call.must("s3:GetBucketNotification")
    return document(events.CONFIGURATION, call.bucket.settings.get(events.CONFIGURATION, {}))


async def put_notification(call: Call) -> Response:
    """PutBucketNotificationConfiguration."""
    call.must("s3:PutBucketNotification")
    value = events.configuration_in(await call.payload.whole(DOCUMENT_MAX_BYTES))
    for name in events.webhooks_in(value):
        if await call.parts.notices.webhooks.read(name) is None:
            text = f"there is no webhook {name!r}: root adds one with `dfs s3 webhook add`"
            raise S3Error("InvalidArgument", text)
    await _set(call, events.CONFIGURATION, value or None)
    return Response(200)


async def get_lock(call: Call) -> Response:
    """GetObjectLockConfiguration."""
    call.must("s3:GetBucketObjectLockConfiguration")
    if not call.bucket.locks:
        text = "Object Lock configuration does not exist for this bucket"
        raise S3Error("ObjectLockConfigurationNotFoundError", text)
    value = call.bucket.settings.get(locks.CONFIGURATION, {"ObjectLockEnabled": "Enabled"})
    return document(locks.CONFIGURATION, value)


async def put_lock(call: Call) -> Response:
    """PutObjectLockConfiguration."""
    call.must("s3:PutBucketObjectLockConfiguration")
    value = locks.configuration_in(await call.payload.whole(DOCUMENT_MAX_BYTES))
    if call.bucket.versioning != "Enabled":
        raise S3Error("InvalidBucketState", "objects can be locked where versions are kept")

    def change(bucket: Bucket) -> None:
        bucket.locks = True
        bucket.settings[locks.CONFIGURATION] = value

    await call.parts.buckets.change(call.bucket.name, change)
    return Response(200)


def fixed(root: str, value: dict[str, Any], action: str) -> Callable[[Call], Any]:
    """Answers with a configuration that all buckets have."""

    async def get(call: Call) -> Response:
        call.must(action)
        return document(root, value)

    return get


def unchanged(root: str, value: dict[str, Any], action: str) -> Callable[[Call], Any]:
    """Accepts such a configuration if it is empty, or says what is so anyway."""

    async def put(call: Call) -> Response:
        call.must(action)
        asked = xml.read(await call.payload.whole(DOCUMENT_MAX_BYTES), root)
        if any(one and one != value.get(name) for name, one in asked.items()):
            raise S3Error("NotImplemented", f"the {root} of a bucket cannot be changed here")
        return Response(200)

    return put


def without(code: str, what: str, action: str) -> Callable[[Call], Any]:
    """Answers for a configuration that no bucket has.

    Programs that read all settings expect this error.
    """

    async def get(call: Call) -> Response:
        call.must(action)
        raise S3Error(code, f"the bucket has no {what} configuration")

    return get


def removed(action: str) -> Callable[[Call], Any]:
    """Answers a request to remove such a configuration."""

    async def remove(call: Call) -> Response:
        call.must(action)
        return Response(204)

    return remove


def refused(code: str, sentence: str) -> Callable[[Call], Any]:
    """Refuses what the gateway does not support."""

    async def refuse(call: Call) -> Response:
        raise S3Error(code, sentence)

    return refuse
