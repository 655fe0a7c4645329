"""Headers about objects: descriptions, conditions and ranges."""

from urllib.parse import parse_qsl

from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.checksums import HEADER
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import encryption
from dfs.gateway.s3.store.record import Found, Record
from dfs.gateway.s3.times import http_time, iso_time, seconds_of
from dfs.net.http.ranges import byte_range

KEPT = (
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-website-redirect-location",
)
META = "x-amz-meta-"
META_MAX_BYTES = 2048
DEFAULT_TYPE = "binary/octet-stream"
TAGS_MAX, TAG_KEY_MAX, TAG_VALUE_MAX = 10, 128, 256
_CONDITIONS = "if-match", "if-none-match", "if-modified-since", "if-unmodified-since"


def described(call: Call) -> Record:
    """The record for the object that a request brings, from its headers. Raises S3Error."""
    headers = call.request.headers
    kept = {name: headers[name] for name in KEPT if headers.get(name)}
    encodings = kept.pop("content-encoding", "").split(",")
    encoding = ", ".join(e.strip() for e in encodings if e.strip() not in ("aws-chunked", ""))
    if encoding:
        kept["content-encoding"] = encoding
    meta = {k.removeprefix(META): v for k, v in headers.items() if k.startswith(META)}
    if sum(len(k) + len(v) for k, v in meta.items()) > META_MAX_BYTES:
        text = f"metadata has {META_MAX_BYTES} bytes at most"
        raise S3Error("MetadataTooLarge", text)
    return Record(headers=kept, meta=meta, tags=tags_of(headers.get("x-amz-tagging", "")))


def tags_of(text: str) -> dict[str, str]:
    """The tags in a header. Raises S3Error InvalidTag."""
    return checked_tags(parse_qsl(text, keep_blank_values=True)) if text else {}


def checked_tags(pairs: list[tuple[str, str]], most: int = TAGS_MAX) -> dict[str, str]:
    """The tags if they are valid. Raises S3Error InvalidTag."""
    tags = dict(pairs)
    if len(tags) != len(pairs) or len(tags) > most:
        raise S3Error("InvalidTag", f"there may be {most} tags, each key once")
    for key, value in pairs:
        if not 0 < len(key) <= TAG_KEY_MAX or len(value) > TAG_VALUE_MAX:
            text = f"a tag's key has 1 to {TAG_KEY_MAX} characters, its value {TAG_VALUE_MAX}"
            raise S3Error("InvalidTag", text)
    return tags


def shown(call: Call, found: Found) -> dict[str, str]:
    """The headers that describe an object."""
    record = found.record
    headers = {
        "ETag": f'"{found.etag}"',
        "Last-Modified": http_time(found.attributes.mtime_ns),
        "Accept-Ranges": "bytes",
        "Content-Type": record.headers.get("content-type", DEFAULT_TYPE),
    }
    for name, value in record.headers.items():
        headers[name.title()] = value
    for name, value in record.meta.items():
        headers[META + name] = value
    if record.tags:
        headers["x-amz-tagging-count"] = str(len(record.tags))
    if call.bucket.keeps_versions:
        headers["x-amz-version-id"] = record.id or "null"
    if call.header("x-amz-checksum-mode").upper() == "ENABLED":
        headers |= sums_of(found)
    return headers | locks_of(record) | encryption.shown(call, found.sealed)


def sums_of(found: Found) -> dict[str, str]:
    """The headers with the object's checksums."""
    headers = {HEADER + kind: value for kind, value in found.sums.items()}
    if headers:
        headers[f"{HEADER}type"] = "COMPOSITE" if found.record.composite else "FULL_OBJECT"
    return headers


def locks_of(record: Record) -> dict[str, str]:
    """The headers with the object's lock."""
    headers = {}
    if record.lock.mode:
        headers["x-amz-object-lock-mode"] = record.lock.mode
        headers["x-amz-object-lock-retain-until-date"] = iso_time(record.lock.until_ns)
    if record.lock.hold:
        headers["x-amz-object-lock-legal-hold"] = "ON"
    return headers


# -- conditions


def check_read(call: Call, found: Found, prefix: str = "") -> None:
    """Check the conditions of a read (RFC 9110, section 13.2.2).

    Raises S3Error NotModified or PreconditionFailed. With a `prefix` the headers concern the source
    of a copy.
    """
    if not prefix and call.request.headers.keys().isdisjoint(_CONDITIONS):
        return
    matches = call.header(f"{prefix}if-match")
    differs = call.header(f"{prefix}if-none-match")
    since = seconds_of(call.header(f"{prefix}if-modified-since"))
    until = seconds_of(call.header(f"{prefix}if-unmodified-since"))
    changed = found.attributes.mtime_ns // 10**9
    if matches:
        if not _names(matches, found.etag):
            raise _unmet("If-Match")
    elif until is not None and changed > until:
        raise _unmet("If-Unmodified-Since")
    if differs:
        if _names(differs, found.etag):
            raise _unmet("If-None-Match") if prefix else _not_modified(found)
    elif since is not None and changed <= since:
        raise _unmet("If-Modified-Since") if prefix else _not_modified(found)


def is_still(call: Call, found: Found) -> bool:
    """Whether the client's part of the object is still current, by the header If-Range."""
    value = call.header("if-range")
    return not value or value == f'"{found.etag}"' or value == http_time(found.attributes.mtime_ns)


def check_write(call: Call, found: Found | None) -> None:
    """Check the conditions before an object is replaced or removed. Raises S3Error."""
    matches, differs = call.header("if-match"), call.header("if-none-match")
    if matches and found is None:
        raise S3Error("NoSuchKey", f"there is no object {call.key!r}")
    found = found and call.as_seen(found)
    if matches and found is not None and not _names(matches, found.etag):
        raise _unmet("If-Match")
    until = None if matches else seconds_of(call.header("if-unmodified-since"))
    if until is not None and found is not None and found.attributes.mtime_ns // 10**9 > until:
        raise _unmet("If-Unmodified-Since")
    if differs and found is not None and _names(differs, found.etag):
        raise _unmet("If-None-Match")


def has_write_condition(call: Call) -> bool:
    """Whether the request has a condition on the object that it replaces."""
    return any(map(call.header, ("if-match", "if-none-match", "if-unmodified-since")))


def _names(value: str, etag: str) -> bool:
    tags = (one.strip().removeprefix("W/").strip('"') for one in value.split(","))
    return any(one in ("*", etag) for one in tags)


def _unmet(name: str) -> S3Error:
    text = "At least one of the pre-conditions you specified did not hold"
    return S3Error("PreconditionFailed", f"{text}: {name}")


def _not_modified(found: Found) -> S3Error:
    headers = {
        "ETag": f'"{found.etag}"',
        "Last-Modified": http_time(found.attributes.mtime_ns),
    }
    for name in ("cache-control", "expires"):
        if name in found.record.headers:
            headers[name.title()] = found.record.headers[name]
    return S3Error("NotModified", "", headers)


# -- ranges


def range_of(header: str, size_bytes: int) -> tuple[int, int] | None:
    """The range (start, stop) that a header asks for; None if everything is to be sent.

    Raises S3Error InvalidRange.
    """
    found = byte_range(header, size_bytes)
    if found is not None and found[0] >= size_bytes:
        text = f"the object has {size_bytes} bytes"
        headers = {"Content-Range": f"bytes */{size_bytes}"}
        raise S3Error("InvalidRange", text, headers)
    return found
