"""Access control lists in requests: canned ones, headers and documents."""

from typing import Any

from dfs.gateway.s3 import xml
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.auth import authorization
from dfs.gateway.s3.auth.authorization import EVERYBODY, PERMISSIONS, USERS
from dfs.gateway.s3.auth.keys import canonical_id, uid_of
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store.record import Grant

_GROUPS = "http://acs.amazonaws.com/groups/"
_URIS = {f"{_GROUPS}global/AllUsers": EVERYBODY, f"{_GROUPS}global/AuthenticatedUsers": USERS}
_HEADERS = {f"x-amz-grant-{p.lower().replace('_', '-')}": p for p in PERMISSIONS}
_XSI = "http://www.w3.org/2001/XMLSchema-instance"
_BLOCK = "PublicAccessBlockConfiguration"


async def of_headers(call: Call, owner: int, bucket_owner: int) -> tuple[Grant, ...] | None:
    """The grants in the request's headers; None if there are none. Raises S3Error."""
    canned = call.header("x-amz-acl")
    named = {name: call.header(name) for name in _HEADERS if call.header(name)}
    is_enforced = call.operation != "CreateBucket" and (
        call.bucket.ownership == "BucketOwnerEnforced"
    )
    if is_enforced and canned == "bucket-owner-full-control" and not named:
        return None  # this is already so
    if canned and named:
        raise S3Error("InvalidRequest", "a canned ACL and grants cannot be given together")
    if canned:
        return _permitted(call, authorization.canned(canned, owner, bucket_owner))
    if not named:
        return None
    grants = []
    for name, value in named.items():
        for grantee in value.split(","):
            kind, _, who = grantee.strip().partition("=")
            grants.append(Grant(await _who(call, kind.lower(), who.strip('"')), _HEADERS[name]))
    return _permitted(call, tuple(grants))


async def of_document(call: Call, body: bytes) -> tuple[int, tuple[Grant, ...]]:
    """The owner and the grants of an AccessControlPolicy. Raises S3Error."""
    document = xml.read(body, "AccessControlPolicy")
    with xml.expected("AccessControlPolicy"):
        owner = uid_of(str((document.get("Owner") or {}).get("ID", "")))
        listed = [
            dict(grant)
            for grant in xml.items((document.get("AccessControlList") or {}).get("Grant"))
        ]
    if owner is None:
        raise S3Error("MalformedACLError", "an ACL names its owner")
    grants = []
    for grant in listed:
        grantee, permission = grant.get("Grantee"), grant.get("Permission")
        if not isinstance(grantee, dict) or permission not in PERMISSIONS:
            raise S3Error("MalformedACLError", "a grant has a Grantee and a Permission")
        kind = {"ID": "id", "URI": "uri", "EmailAddress": "emailaddress"}
        name = next((name for name in kind if name in grantee), None)
        if name is None:
            raise S3Error("MalformedACLError", "a Grantee has an ID, URI or EmailAddress")
        grants.append(Grant(await _who(call, kind[name], str(grantee[name])), permission))
    return owner, _permitted(call, tuple(grants))


async def _who(call: Call, kind: str, value: str) -> str:
    if kind == "uri" and value in _URIS:
        return _URIS[value]
    uid = uid_of(value) if kind == "id" else None
    if kind == "emailaddress":
        uid = await call.parts.keys.uid_by_email(value)
        if uid is None:
            text = "no user of this cluster has that address"
            raise S3Error("UnresolvableGrantByEmailAddress", text)
    if uid is None or await call.parts.keys.users.read(str(uid)) is None:
        raise S3Error("InvalidArgument", f"{kind} {value!r} is no user of this cluster")
    return f"uid:{uid}"


def _permitted(call: Call, grants: tuple[Grant, ...]) -> tuple[Grant, ...]:
    """The grants, if the bucket's settings allow them. Raises S3Error AccessDenied."""
    bucket = call.bucket if call.operation != "CreateBucket" else None
    if bucket is None:
        return grants
    if bucket.ownership == "BucketOwnerEnforced":
        text = "the bucket's owner owns all that is in it: send no ACL, and use a policy"
        raise S3Error("AccessControlListNotSupported", text)
    blocks = bucket.settings.get(_BLOCK, {}).get("BlockPublicAcls") == "true"
    if blocks and authorization.is_public(grants):
        raise S3Error("AccessDenied", "the bucket takes no public ACLs")
    return grants


async def document(call: Call, owner: int, grants: tuple[Grant, ...]) -> bytes:
    """The AccessControlPolicy document of an object or bucket."""
    groups_first = sorted(grants, key=lambda grant: grant.who.startswith("uid:"))
    shown = [await _shown(call, grant) for grant in groups_first]
    value = {"Owner": await owner_of(call, owner), "AccessControlList": {"Grant": shown}}
    return xml.write("AccessControlPolicy", value)


async def _shown(call: Call, grant: Grant) -> dict[str, Any]:
    kind, uid = "Group", grant.who.removeprefix("uid:")
    if uid == grant.who:
        uri = next(uri for uri, who in _URIS.items() if who == grant.who)
        grantee: dict[str, Any] = {"URI": uri}
    else:
        kind, grantee = "CanonicalUser", await owner_of(call, int(uid))
    grantee |= {"@xmlns:xsi": _XSI, "@xsi:type": kind}
    return {"Grantee": grantee, "Permission": grant.permission}


async def owner_of(call: Call, uid: int) -> dict[str, Any]:
    """A user in the form for documents."""
    return {"ID": canonical_id(uid), "DisplayName": await call.parts.keys.name_of(uid)}
