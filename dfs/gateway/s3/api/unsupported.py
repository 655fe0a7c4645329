"""Refuses the headers and parameters of a request that the gateway would otherwise ignore. Pure.

A read is refused only for an extension that changes what it returns. Proxies, tracers and web pages
add names of their own, which ask for nothing, and are left alone.
"""

import re
from collections.abc import Mapping

from dfs.gateway.s3.checksums import HEADER, KINDS
from dfs.gateway.s3.errors import S3Error
from dfs.net.http.connection import Request

_AMAZON = "x-amz-"
_SOURCE = "x-amz-copy-source"
_UNDERSTOOD_NAMES = """
    bucket-object-lock-enabled bucket-object-lock-token bucket-region checksum-algorithm
    checksum-mode checksum-type copy-source copy-source-if-match copy-source-if-modified-since
    copy-source-if-none-match copy-source-if-unmodified-since copy-source-range
    if-match-last-modified-time if-match-size metadata-directive mp-object-size
    object-lock-legal-hold object-lock-mode object-lock-retain-until-date object-ownership
    storage-class tagging-directive website-redirect-location
"""
# Of answers. Programs that copy objects send back what they have got.
_ECHOED_NAMES = "mp-parts-count tagging-count"
_UNDERSTOOD = frozenset(
    (
        *(_AMAZON + name for name in f"{_UNDERSTOOD_NAMES} {_ECHOED_NAMES}".split()),
        *(HEADER + kind for kind in KINDS),
    )
)
_UNDERSTOOD_STARTS = "x-amz-server-side-encryption", "x-amz-copy-source-server-side-encryption-"
# Amazon's features have headers that begin like this. Like Amazon, we ignore all other names.
_FEATURE_NAMES = """
    annotation append bucket- checksum- copy- create- encryption- if- metadata- mfa mp- object-
    rename- replication- server-side- storage- tagging- website- write-
"""
_FEATURES = tuple(_AMAZON + name for name in _FEATURE_NAMES.split())
# Of other stores. MinIO has its tar uploads among the metadata.
_EXTENSIONS = (
    "x-amz-meta-snowball-auto-extract",
    "x-minio-",
    "x-rgw-",
    "x-emc-",
    "x-goog-if-",
    "x-oss-",
    "x-cos-",
    "x-obs-",
    "x-tigris-",
    "x-wasabi-",
    "cf-copy-destination-",
)
_EXTENSIONS_IN_QUERY = frozenset(
    ("events", "lambdaArn", "position", "x-oss-process", "x-image-process", "replication-metrics")
)
_ASKS_FOR_NOTHING = ("", "false", "off")
# Further values that ask for what happens anyway. No object here has annotations.
_ALREADY_SO = {
    "x-amz-object-annotation-directive": ("copy", "exclude"),
    "x-amz-bucket-namespace": ("global",),
}
_WHOLE_RANGE = re.compile(r"bytes 0-([0-9]{1,18})/([0-9]{1,18})")
# Of HTTP's conditions, a deletion checks only If-Match.
_NOT_FOR_DELETIONS = ("if-none-match", "if-unmodified-since")
# They may be empty in a listing. Any other empty name there is an unknown subresource.
_OF_LISTINGS_NAMES = """
    allow-unordered continuation-token delimiter encoding-type fetch-owner key-marker list-type
    marker max-keys metadata prefix start-after versionId
"""
_OF_LISTINGS = frozenset(_OF_LISTINGS_NAMES.split())


def refuse(request: Request, operation: str) -> None:
    """Raises S3Error NotImplemented."""
    changes = request.method not in ("GET", "HEAD")
    refuse_fields(request.headers, "the header", changes=changes)
    if changes and not _is_whole(request.headers.get("content-range", "")):
        text = "with Content-Range a part would replace the whole object"
        raise S3Error("NotImplemented", f"{text}: send all of it, or use a multipart upload")
    for name in _NOT_FOR_DELETIONS if request.method == "DELETE" else ():
        if request.headers.get(name):
            raise _missing(f"the header {name!r}")
    if not request.query:
        return
    query = {name.lower(): value for name, value in request.query.items()}
    refuse_fields(query, "the parameter", changes=changes)
    if _SOURCE in query and _SOURCE not in request.headers:
        raise S3Error("NotImplemented", f"{_SOURCE} is not taken from the URL: send it as a header")
    is_listing = operation.startswith("ListObjects")
    for name, value in request.query.items():
        is_subresource = is_listing and not value and name not in _OF_LISTINGS
        if name in _EXTENSIONS_IN_QUERY or (is_subresource and not name.lower().startswith("x-")):
            raise _missing(f"the parameter {name[:80]!r}")


def refuse_fields(fields: Mapping[str, str], kind: str, *, changes: bool) -> None:
    """For headers, and what stands for them in a URL or form. Names are in lower case."""
    for name, value in fields.items():
        is_ignored = name.startswith(_EXTENSIONS) or (changes and _is_unknown(name))
        if is_ignored and value.lower() not in (*_ASKS_FOR_NOTHING, *_ALREADY_SO.get(name, ())):
            raise _missing(f"{kind} {name[:80]!r}")


def _is_whole(content_range: str) -> bool:
    found = _WHOLE_RANGE.fullmatch(content_range)
    return int(found[1]) + 1 == int(found[2]) if found else not content_range


def _is_unknown(header: str) -> bool:
    if header in _UNDERSTOOD or not header.startswith(_FEATURES):
        return False
    return not header.startswith(_UNDERSTOOD_STARTS)


def _missing(what: str) -> S3Error:
    return S3Error("NotImplemented", f"{what} is not supported here: send the request without it")
