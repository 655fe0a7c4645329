"""Decides which answers a shared cache may keep: only objects that anybody could read.

An uploader can store any `Cache-Control` with an object, also with a private one. So each answer
is judged by who has asked, and by what has admitted the request.
"""

from dfs.gateway.s3.api import cors
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.auth import authorization
from dfs.gateway.s3.auth.policy import texts, variables
from dfs.gateway.s3.store.buckets import CACHE_SETTING
from dfs.net.http.caching import made_private, says_how_long, shared_for, shared_lifetime_s
from dfs.net.http.connection import Request, Response

CUSTOMER_KEY = "x-amz-server-side-encryption-customer-key"
# Conditions that give the same result for everybody who asks for one URL.
_ALIKE_FOR_ALL = ("aws:securetransport", "s3:existingobjecttag/", "s3:versionid")


def may_be_public(request: Request, operation: str) -> bool:
    return operation in ("GetObject", "HeadObject") and "authorization" not in request.headers


def mark(request: Request, call: Call | None, response: Response, limit_s: int | None) -> None:
    """Set the headers for caches. `call` is None if the request was refused before it began."""
    if request.method not in ("GET", "HEAD"):
        return
    headers = response.headers
    if "authorization" in request.headers or _has_chosen_header(request, response):
        # These programs take `Cache-Control` for the object's metadata, so it must stay as it is.
        if "Cache-Control" in headers or "Expires" in headers or "Vary" not in headers:
            headers["Vary"] = "*"
    elif call is None or response.status not in (200, 206, 304) or not _is_public(call):
        headers["Cache-Control"] = made_private(headers.get("Cache-Control", ""))
    else:
        if value := _for_public_object(call, headers, limit_s):
            headers["Cache-Control"] = value
        if cors.CONFIGURATION in call.bucket.settings:
            headers.setdefault("Vary", "Origin")  # or a page would get an answer without permission


def _for_public_object(call: Call, headers: dict[str, str], limit_s: int | None) -> str:
    """Return "" if the object's own headers can stay."""
    own, expires = headers.get("Cache-Control", ""), headers.get("Expires", "")
    if says_how_long(own) or expires:
        wanted_s = shared_lifetime_s(own, expires, call.parts.env.clock.wall_ns() / 1e9)
        return "" if limit_s is None or wanted_s <= limit_s else shared_for(limit_s)
    if wanted_s := call.bucket.settings.get(CACHE_SETTING, 0):
        return shared_for(wanted_s if limit_s is None else min(wanted_s, limit_s))
    return f"{own}, no-cache" if own else "no-cache"


def _has_chosen_header(request: Request, response: Response) -> bool:
    return "response-cache-control" in request.query and response.status < 300


def _is_public(call: Call) -> bool:
    """Whether an admitted request reads an object, and anybody else's would be admitted too."""
    if not call.identity.is_anonymous or call.operation not in ("GetObject", "HeadObject"):
        return False
    if call.header(CUSTOMER_KEY):
        return False
    action = "s3:GetObjectVersion" if call.version_id else "s3:GetObject"
    resource = f"{call.bucket.name}/{call.key}"
    for statement in texts.of_bucket(call.bucket.policy, call.bucket.name).policy["Statement"]:
        if variables.has_any(str(statement)):
            return False
        tested = (key for keys in statement.get("Condition", {}).values() for key in keys)
        if all(key.lower().startswith(_ALIKE_FOR_ALL) for key in tested):
            continue
        unconditional: authorization.Policy = {"Statement": statement | {"Condition": {}}}
        if authorization.decide(unconditional, call.identity, action, resource, {}) is not None:
            return False
    return True
