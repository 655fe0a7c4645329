"""AWS Signature Version 4, in headers, URLs, forms and chunks: who has signed a request.

Pure. The rules are Amazon's ("Authenticating Requests: AWS Signature Version 4" in the S3 API
reference). Tests compare this with botocore.
"""

import hashlib
import hmac
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from functools import lru_cache
from itertools import repeat
from urllib.parse import quote, unquote

from dfs.gateway.s3.errors import S3Error
from dfs.net.http.connection import Request, number_in

ALGORITHM = "AWS4-HMAC-SHA256"
UNSIGNED = "UNSIGNED-PAYLOAD"
SIGNED_CHUNKS = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
SIGNED_CHUNKS_TRAILER = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"
UNSIGNED_CHUNKS_TRAILER = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
STREAMING = (SIGNED_CHUNKS, SIGNED_CHUNKS_TRAILER, UNSIGNED_CHUNKS_TRAILER)
SKEW_S = 15 * 60
EXPIRY_MAX_S = 7 * 24 * 3600
EMPTY_HASH = hashlib.sha256(b"").hexdigest()

_FIELD = re.compile(r"(Credential|SignedHeaders|Signature)=([^, \t]+)")
_UNRESERVED = re.compile(r"[-_.~/0-9A-Za-z]*")
_TIME = re.compile(r"[0-9]{8}T[0-9]{6}Z")
_BLANKS = re.compile(" +")
_IS_AMAZONS = re.compile("x-amz-").match

Fold = Callable[[str], str]


@dataclass(slots=True, unsafe_hash=True)  # not frozen: that is slower to construct
class Claim:
    """The signer that a request names, and the time of the signature. Not checked yet."""

    access_key: str
    scope: str  # date/region/service/aws4_request
    signed_headers: tuple[str, ...]
    signature: str
    at: str  # 20130524T000000Z
    expires_s: int | None = None  # for a signed URL
    body_hash: str = ""  # for STS, whose requests sign their body without naming its hash

    @property
    def time_s(self) -> float:
        """The time of the signature, in seconds since 1970."""
        return _seconds(self.at)


def claim_of(request: Request, service: str = "s3") -> Claim | None:
    """The claim of a request; None if it is not signed. Raises S3Error."""
    authorization = request.headers.get("authorization", "")
    if authorization.startswith(ALGORITHM):
        return _of_header(request, authorization, service)
    if authorization:
        raise S3Error("InvalidRequest", f"requests are signed with {ALGORITHM} here")
    if "X-Amz-Signature" in request.query or "X-Amz-Algorithm" in request.query:
        return _of_query(request.query, service)
    return None


def _of_header(request: Request, authorization: str, service: str) -> Claim:
    fields = dict(_FIELD.findall(authorization.removeprefix(ALGORITHM)))
    if len(fields) != 3:
        text = "the Authorization header needs Credential, SignedHeaders and Signature"
        raise S3Error("AuthorizationHeaderMalformed", text)
    at = request.headers.get("x-amz-date") or _iso(request.headers.get("date", ""))
    headers = tuple(fields["SignedHeaders"].split(";"))
    return _claim(fields["Credential"], headers, fields["Signature"], at, service)


def _of_query(query: Mapping[str, str], service: str) -> Claim:
    try:
        names = tuple(query["X-Amz-SignedHeaders"].split(";"))
        expires_s = number_in(query["X-Amz-Expires"]) or 0
        signature, at = query["X-Amz-Signature"], query["X-Amz-Date"]
        made = _claim(query["X-Amz-Credential"], names, signature, at, service)
    except KeyError, ValueError:
        text = "the URL is signed, but not all X-Amz- parameters are there"
        raise S3Error("AuthorizationHeaderMalformed", text) from None
    if query.get("X-Amz-Algorithm") != ALGORITHM or not 0 < expires_s <= EXPIRY_MAX_S:
        text = f"URLs are signed with {ALGORITHM}, for {EXPIRY_MAX_S} s at most"
        raise S3Error("AccessDenied", text)
    return replace(made, expires_s=expires_s)


def _claim(
    credential: str, headers: tuple[str, ...], signature: str, at: str, service: str
) -> Claim:
    access_key, _, scope = credential.partition("/")
    parts = scope.split("/")
    if parts[2:] != [service, "aws4_request"]:
        text = f"the credential {credential!r} is not KEY/DATE/REGION/{service}/aws4_request"
        raise S3Error("AuthorizationHeaderMalformed", text)
    if not _is_time(at) or not at.startswith(parts[0]):
        raise S3Error("AccessDenied", "the request lacks a valid date, or that of its credential")
    return Claim(access_key, scope, headers, signature, at)


def _is_time(at: str) -> bool:
    try:
        return bool(_TIME.fullmatch(at) and _seconds(at))
    except ValueError:
        return False


@lru_cache(maxsize=1024)
def _seconds(at: str) -> float:
    return datetime.fromisoformat(at).timestamp()


def is_recent(at: str, scope: str, now_s: float) -> bool:
    """Whether this is a recent time that fits a credential with that scope."""
    return _is_time(at) and at.startswith(scope[:8]) and abs(now_s - _seconds(at)) <= SKEW_S


def _iso(date: str) -> str:
    """An HTTP date in the form for signatures; "" if it is not valid."""
    try:
        return datetime.strptime(date, "%a, %d %b %Y %H:%M:%S GMT").strftime("%Y%m%dT%H%M%SZ")
    except ValueError:
        return ""


def check(request: Request, claim: Claim, secret: str, now_s: float) -> None:
    """Raise S3Error unless the holder of the secret has signed this request, and recently."""
    age_s = now_s - claim.time_s
    if claim.expires_s is not None and age_s > claim.expires_s:
        raise S3Error("AccessDenied", "Request has expired")
    if (claim.expires_s is None and age_s > SKEW_S) or age_s < -SKEW_S:
        text = f"the request was signed {age_s:.0f} s ago by this clock: set yours"
        raise S3Error("RequestTimeTooSkewed", text)
    signed = claim.signed_headers
    unsigned = sorted(filter(_IS_AMAZONS, request.headers.keys() - signed))
    if claim.expires_s is not None and "x-amz-content-sha256" in unsigned:
        unsigned.remove("x-amz-content-sha256")
    if "host" not in signed or unsigned:
        text = f"these headers have to be signed: {', '.join(['host', *unsigned])}"
        raise S3Error("AccessDenied", text)
    for fold in (fold_blanks, fold_white_space):
        if is_same(signature_of(request, claim, secret, fold), claim.signature):
            return
    text = "the signature is not that of this request by this key: compare secret and URL"
    raise S3Error("SignatureDoesNotMatch", text)


def is_same(expected: str, given: str) -> bool:
    """Compare signatures in constant time."""
    return hmac.compare_digest(expected.encode(), given.encode("utf-8", "surrogateescape"))


def fold_blanks(value: str) -> str:
    """A header's value as SDKs for Go, Java and others sign it: several blanks become one."""
    return (_BLANKS.sub(" ", value) if "  " in value else value).strip(" ")


def fold_white_space(value: str) -> str:
    """The same as SDKs for Python do it: no-break and ideographic spaces become blanks, too."""
    return " ".join(value.split())


def signature_of(request: Request, claim: Claim, secret: str, fold: Fold = fold_blanks) -> str:
    """The right signature of a request."""
    form = canonical(request, claim, fold).encode("utf-8", "surrogateescape")
    return signature_by(form, claim.at, claim.scope, secret)


def signature_by(canonical: bytes, at: str, scope: str, secret: str) -> str:
    """The right signature of a request with this canonical form."""
    hashed = hashlib.sha256(canonical).hexdigest()
    return sign(f"{ALGORITHM}\n{at}\n{scope}\n{hashed}", secret, scope)


def sign(text: str, secret: str, scope: str) -> str:
    """The signature of a text, in hexadecimal."""
    # Anybody chooses the scope, so long ones stay out of the cache.
    begun = (_begun if len(scope) <= 128 else _begun.__wrapped__)(secret, scope)
    inner, outer = begun[0].copy(), begun[1].copy()
    inner.update(text.encode("utf-8", "surrogateescape"))
    outer.update(inner.digest())
    return outer.hexdigest()


@lru_cache(maxsize=1024)
def _begun(secret: str, scope: str) -> tuple[hashlib._Hash, hashlib._Hash]:
    """Both hashes of an HMAC (RFC 2104) after the key. For short texts this saves half the time."""
    padded = _key(secret, scope).ljust(64, b"\0")
    inner, outer = (bytes(byte ^ pad for byte in padded) for pad in (0x36, 0x5C))
    return hashlib.sha256(inner), hashlib.sha256(outer)


def _key(secret: str, scope: str) -> bytes:
    key = f"AWS4{secret}".encode()
    for part in scope.split("/"):
        key = hmac.new(key, part.encode("utf-8", "surrogateescape"), hashlib.sha256).digest()
    return key


def canonical(request: Request, claim: Claim, fold: Fold = fold_blanks) -> str:
    """The canonical form of the request, which is what is signed."""
    path, _, query = request.target.partition("?")
    names, header = claim.signed_headers, request.headers.get
    body = UNSIGNED if claim.expires_s is not None else header("x-amz-content-sha256")
    body = claim.body_hash or body
    fields = "".join(map("{}:{}\n".format, names, map(fold, map(header, names, repeat("")))))
    target = canonical_path(path), query and _canonical_query(query)
    return "\n".join((request.method, *target, fields, ";".join(names), body or EMPTY_HASH))


def _canonical_query(raw: str) -> str:
    pairs = (pair.partition("=") for pair in raw.split("&") if pair)
    query = [(_encoded(n), _encoded(value)) for n, _, value in pairs if n != "X-Amz-Signature"]
    return "&".join(map("=".join, sorted(query)))


def canonical_path(raw_path: str) -> str:
    """The canonical form of a path."""
    return _encoded(raw_path, "/")


def _encoded(raw: str, safe: str = "") -> str:
    if _UNRESERVED.fullmatch(raw) and (safe or "/" not in raw):
        return raw
    return quote(unquote(raw, "latin-1"), safe=f"{safe}-_.~", encoding="latin-1")


class ChunkSigner:
    """Checks the signatures of a body's chunks. Each covers the previous one."""

    def __init__(self, claim: Claim, secret: str) -> None:
        self._claim, self._secret = claim, secret
        self._last = claim.signature

    def check_chunk(self, data_hash: str, signature: str) -> None:
        """Check a chunk. Raises S3Error SignatureDoesNotMatch."""
        self._check("PAYLOAD", f"{EMPTY_HASH}\n{data_hash}", signature)

    def check_trailer(self, lines: str, signature: str) -> None:
        """Check the headers after the body, each of which ends with a line feed.

        Raises like `check_chunk`.
        """
        self._check("TRAILER", hashlib.sha256(lines.encode()).hexdigest(), signature)

    def _check(self, kind: str, rest: str, signature: str) -> None:
        at, scope = self._claim.at, self._claim.scope
        text = "\n".join((f"{ALGORITHM}-{kind}", at, scope, self._last, rest))
        self._last = sign(text, self._secret, scope)
        if not is_same(self._last, signature):
            raise S3Error("SignatureDoesNotMatch", "a chunk of the body is not as it was signed")
