"""AWS Signature Version 2. SDKs still use them in URLs for servers other than Amazon's.

Pure. The rules are those of "Signing and Authenticating REST Requests" in the S3 API reference.
"""

import base64
import hashlib
import hmac
import re
from dataclasses import dataclass
from itertools import product
from urllib.parse import unquote, unquote_plus

from dfs.gateway.s3.auth.session_tokens import FIELD as _TOKEN
from dfs.gateway.s3.auth.sigv4 import SKEW_S, Fold, fold_blanks, fold_white_space
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.times import seconds_of
from dfs.net.http.connection import Request

PREFIX = "AWS "
_SIGNED = frozenset(
    [
        "accelerate",
        "acl",
        "analytics",
        "cors",
        "delete",
        "inventory",
        "lifecycle",
        "location",
        "logging",
        "metrics",
        "notification",
        "object-lock",
        "partNumber",
        "policy",
        "replication",
        "requestPayment",
        "restore",
        "select",
        "select-type",
        "storageClass",
        "tagging",
        "torrent",
        "uploadId",
        "uploads",
        "versionId",
        "versioning",
        "versions",
        "website",
        "response-cache-control",
        "response-content-disposition",
        "response-content-encoding",
        "response-content-language",
        "response-content-type",
        "response-expires",
    ]
)

_NEWER = frozenset(
    [
        "attributes",
        "encryption",
        "legal-hold",
        "ownershipControls",
        "policyStatus",
        "publicAccessBlock",
        "retention",
    ]
)


@dataclass(frozen=True, slots=True)
class Claim:
    """The signer that a request names. `expires` is that of a URL; "" for none."""

    access_key: str
    signature: str
    expires: str = ""


def claim_of(request: Request) -> Claim | None:
    """The claim of a request; None if it has no such signature. Raises S3Error."""
    authorization, query = request.headers.get("authorization", ""), request.query
    if authorization.startswith(PREFIX):
        access_key, _, signature = authorization.removeprefix(PREFIX).partition(":")
        return Claim(access_key, signature)
    if "AWSAccessKeyId" not in query or "Signature" not in query:
        return None
    if not re.fullmatch("[0-9]{1,18}", query.get("Expires", "")):
        raise S3Error("AccessDenied", "a signed URL says when it expires")
    return Claim(query["AWSAccessKeyId"], query["Signature"], query["Expires"])


def check(request: Request, claim: Claim, secret: str, host_bucket: str, now_s: float) -> None:
    """Check a signature.

    Raises S3Error. `host_bucket` is the bucket if the host names it, else "".
    """
    if _NEWER & request.query.keys():
        raise S3Error("AccessDenied", "the older signatures do not cover that: use the newer ones")
    if claim.expires and int(claim.expires) < now_s:
        raise S3Error("AccessDenied", "Request has expired")
    if not claim.expires:
        value = request.headers.get("x-amz-date") or request.headers.get("date", "")
        signed_s = seconds_of(value)
        if signed_s is None:
            raise S3Error("AccessDenied", "AWS authentication requires a valid Date")
        if abs(now_s - signed_s) > SKEW_S:
            raise S3Error("RequestTimeTooSkewed", "the request is of another time: set your clock")
    path = f"/{host_bucket}{request.raw_path}" if host_bucket else request.raw_path
    # Some clients sign a bucket's path with a final slash that they do not send.
    paths = (path, f"{path}/") if path.count("/") == 1 else (path,)
    # Some sign `uploads` but send `uploads=`, and some do not fold blanks in headers.
    folds: tuple[Fold, ...] = (str.strip, fold_blanks, fold_white_space)
    forms = product(paths, (False, True), folds)
    signatures = (_sign(_to_sign(request, claim.expires, *form), secret) for form in forms)
    given = claim.signature.encode("utf-8", "surrogateescape")
    if not any(hmac.compare_digest(one, given) for one in signatures):
        raise S3Error("SignatureDoesNotMatch", "the signature is not that of this request")


def _sign(text: str, secret: str) -> bytes:
    raw = text.encode("utf-8", "surrogateescape")
    return base64.b64encode(hmac.new(secret.encode(), raw, hashlib.sha1).digest())


def _to_sign(request: Request, expires: str, path: str, bare: bool, fold: Fold) -> str:
    headers = request.headers
    if expires and _TOKEN in request.query:  # a URL has it in the query, but signs it as a header
        headers = headers | {_TOKEN: request.query[_TOKEN]}
    date = expires or ("" if "x-amz-date" in headers else headers.get("date", ""))
    lines = [request.method, headers.get("content-md5", ""), headers.get("content-type", ""), date]
    own = sorted(name for name in headers if name.startswith("x-amz-"))
    lines += [f"{name}:{fold(headers[name])}" for name in own]
    return "\n".join([*lines, _resource(request, path, bare)])


def _resource(request: Request, path: str, bare: bool) -> str:
    """The resource that is signed. With `bare`, a name without a value has no = either."""
    pairs = (pair.partition("=") for pair in request.raw_query.split("&") if pair)
    # Names are decoded first, since the request is handled by the decoded name: `%61cl` is `acl`.
    decoded = ((unquote_plus(name), sign, unquote(value)) for name, sign, value in pairs)
    named = sorted(one for one in decoded if one[0] in _SIGNED)
    query = "&".join(
        name if bare and not value else f"{name}{sign}{value}" for name, sign, value in named
    )
    return f"{path}?{query}" if query else path
