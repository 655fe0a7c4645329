"""An outside S3 bucket: its settings, signed requests, and what their answers mean.

An answer counts only if it is complete and fits its request, so a wrong server causes errors, never
wrong bytes. Only S3's own NoSuchKey means that an object is missing. Redirects are not followed,
and the keys come from the settings alone. `dfs.net.http.client` carries the requests.

Every error is a `Failure` of one line that names the bucket: NO_REPLICA for a missing object,
CONFIG for what an operator has to change, and UNAVAILABLE for what may pass, after some attempts.
A `put` or `delete` that failed or was cancelled may still take effect later.
"""

import base64
import hashlib
import re
import ssl
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, fields, replace
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Any
from urllib.parse import quote, unquote_plus

from dfs.config import Rpc, loader, text_file, toml_text, unknown_keys
from dfs.errors import Code, Failure, printable
from dfs.gateway.s3 import xml
from dfs.gateway.s3.auth import sigv4
from dfs.gateway.s3.errors import S3Error
from dfs.net.http import authorities
from dfs.net.http.client import Answer, HttpClient
from dfs.net.rpc.retry import Backoff, retry
from dfs.runtime import Buffer, Env

Page = tuple[list[tuple[str, int]], str]

ATTEMPTS = 5
RETRY_FOR_S = 45.0  # no attempt begins later
DOCUMENT_BYTES = 64 << 10  # of an error
PAGE_BYTES = 8 << 20  # of a listing, which has up to 1,000 keys
VERSION_PAGES_MAX = 100  # of one object
QUOTED_MAX = 200  # characters of the server's own text

_PAUSES = Rpc(retry_first_s=0.25, retry_max_s=2.0)
_ENDPOINT = re.compile(r"(https?)://([-\w.]{1,253}|\[[0-9A-Fa-f:.]+\])(?::(\d{1,5}))?/*", re.ASCII)
_NAME = r"[0-9A-Za-z][-\w.]*"
_FORMS = (
    ("bucket", _NAME, "the bucket's name alone; a path in it is the `prefix`"),
    ("access_key", r"[^\s/,]+", "the key without spaces: copy it again"),
    ("secret_key", r"\S+", "the key without spaces: copy it again"),
    ("region", _NAME, 'a name like "us-east-1"'),
    ("prefix", r"(?!/)(?!.*//)(?!(.*/)?\.\.?/).*", 'a relative path like "packs/"'),
    ("ca_file", r".*", "a path"),
)
# Refusals below the status 500 that may pass.
_PASSING_STATUSES = (408, 409, 429)
_PASSING_CODES = (
    "BadDigest",
    "IncompleteBody",
    "RequestTimeTooSkewed",
    "RequestTimeout",
    "XAmzContentSHA256Mismatch",
)
_MISSING_CODES = ("NoSuchKey", "NoSuchVersion")
_ARCHIVES = ("GLACIER", "DEEP_ARCHIVE")  # storage classes whose objects cannot be read at once
_REMEDIES = {
    "AccessDenied": "allow this key to put, get, delete and list objects and their versions",
    "AuthorizationHeaderMalformed": "check `region`",
    "InvalidAccessKeyId": "check `access_key`",
    "InvalidObjectState": "restore the archived object, and end the rule that has moved it",
    "NoSuchBucket": "create it, or check `bucket` and `path_style`",
    "RequestTimeTooSkewed": "set this machine's clock",
    "SignatureDoesNotMatch": "check `secret_key`",
}


@dataclass(frozen=True)
class BucketSettings:
    """Where a bucket is, and the keys to it."""

    endpoint: str  # https://HOST[:PORT]
    bucket: str
    access_key: str
    secret_key: str = field(repr=False)
    region: str = "us-east-1"
    prefix: str = ""  # put before each key as it is
    path_style: bool = True  # False: the bucket's name is a part of the host's
    ca_file: str = ""  # the authorities to trust instead of the system's


def parse_settings(name: str, text: bytes, directory: str = "/") -> BucketSettings:
    """Read the TOML file of a bucket. Raises Failure(CONFIG), which shows none of its values.

    A relative `ca_file` begins at the `directory` of the file.
    """
    about = f"bucket {name}"
    try:
        table = toml_text.parse(text)
    except ValueError as error:  # its text may quote the secret
        line = re.search(r"line \d+", str(error))
        problem = f"{line[0] if line else 'the end'} of its file is not valid TOML"
        raise Failure(Code.CONFIG, f'{about}: {problem}: write key = "value", in UTF-8') from None
    known = dict.fromkeys(one.name for one in fields(BucketSettings))
    if problem := unknown_keys.problem(known, table):
        raise Failure(Code.CONFIG, f"{about}: {problem}")
    settings = loader.from_table(BucketSettings, table, about)
    settings = replace(settings, bucket=settings.bucket.removeprefix("s3://").rstrip("/"))
    for key, form, expected in _FORMS:
        value = getattr(settings, key)
        is_text = value.isprintable() and (value.isascii() or not key.endswith("_key"))
        if not (is_text and re.fullmatch(form, value, re.ASCII)):
            raise Failure(Code.CONFIG, f"{about}: {key}: expected {expected}")
    _origin(name, settings)
    if settings.ca_file:
        return replace(settings, ca_file=text_file.absolute_path(settings.ca_file, base=directory))
    return settings


def _origin(name: str, settings: BucketSettings) -> tuple[bool, str, int]:
    """Return whether the bucket is reached by TLS, its host and its port."""
    found = _ENDPOINT.fullmatch(settings.endpoint)
    port = int(found[3] or (443 if found[1] == "https" else 80)) if found else 0
    if not found or not 0 < port < 1 << 16:
        raise Failure(Code.CONFIG, f"bucket {name}: endpoint: expected https://HOST[:PORT]")
    if not settings.path_style and re.fullmatch(r"\[.*|[\d.]+", found[2]):
        raise Failure(Code.CONFIG, f"bucket {name}: path_style: an IP address needs true")
    host = found[2] if settings.path_style else f"{settings.bucket}.{found[2]}"
    if not all(0 < len(label) < 64 for label in host.removesuffix(".").split(".")):
        raise Failure(Code.CONFIG, f"bucket {name}: endpoint: its host's name is not valid")
    return found[1] == "https", host, port


class Bucket:
    """The objects below the prefix of one bucket. Tasks may share it."""

    def __init__(self, env: Env, name: str, settings: BucketSettings) -> None:
        self._env, self._name, self._settings = env, name, settings
        is_secure, host, port = _origin(name, settings)
        self._http = HttpClient(env, host, port, self._trusted if is_secure else None)
        self._host = host if port == (443 if is_secure else 80) else f"{host}:{port}"
        self._root = f"/{settings.bucket}" if settings.path_style else ""
        self._keeps_versions = False  # True once a deletion has left a marker

    async def put(self, key: str, data: Buffer) -> None:
        """Store an object. The server verifies its SHA-256. The data must not change meanwhile."""
        digest, md5 = await self._env.run_blocking(lambda: _digests(data), "bucket")

        def stored(answer: Answer) -> None:
            if answer.status != 200 or "etag" not in answer.headers:
                raise self._refusal(answer, key)

        headers = {"content-md5": md5}  # buckets with Object Lock demand it
        await self._ask("PUT", self._path(key), stored, headers=headers, body=data, digest=digest)

    async def get(self, key: str, offset: int, length_bytes: int) -> bytes:
        """Return a part of an object; it is shorter at the object's end."""
        if length_bytes <= 0:
            return b""

        def part(answer: Answer) -> bytes:
            if answer.status == 416 and _error(answer).get("Code") == "InvalidRange":
                return b""
            if answer.status == 200:
                is_page = answer.headers.get("content-type", "").startswith("text/html")
                if not is_page and not offset and len(answer.body) <= length_bytes:
                    return answer.body  # the range covers all of it (RFC 9110, 14.2)
                raise self._failure(Code.CONFIG, "its server ignores Range: check `endpoint`")
            if answer.status != 206:
                raise self._refusal(answer, key)
            told = answer.headers.get("content-range", "")
            size = re.search(r"/([0-9]{1,18})$", told)
            stop = min(offset + length_bytes, int(size[1])) if size else -1
            is_asked = told.startswith(f"bytes {offset}-{stop - 1}/")
            if not is_asked or len(answer.body) != stop - offset:
                raise self._failure(Code.UNAVAILABLE, f"it sends another part of {key} than asked")
            return answer.body

        wanted = {"range": f"bytes={offset}-{offset + length_bytes - 1}"}
        most_bytes = max(length_bytes, DOCUMENT_BYTES)
        return await self._ask("GET", self._path(key), part, headers=wanted, most_bytes=most_bytes)

    async def delete(self, key: str) -> None:
        """Remove an object with all its versions, if it exists.

        A bucket that keeps versions would only hide an object that is deleted by its name.
        """
        versions = await self._versions(key)
        if all(version == "null" for version in versions):
            if not await self._delete_version(key, ""):
                return
            self._keeps_versions = True
            versions = await self._versions(key)
        for _ in range(VERSION_PAGES_MAX):
            for version in versions:
                await self._delete_version(key, version)
            before, versions = versions, await self._versions(key)
            if not versions:
                return
            if versions == before:
                break
        raise self._failure(
            Code.UNAVAILABLE, f"it still has versions of {key} after their deletion"
        )

    async def _delete_version(self, key: str, version: str) -> bool:
        """Delete by name if `version` is "". Returns whether the answer names a delete marker."""

        def removed(answer: Answer) -> bool:
            is_gone = answer.status == 404 and _error(answer).get("Code") in _MISSING_CODES
            if answer.status not in (200, 204) and not is_gone:
                raise self._refusal(answer, key)
            return answer.headers.get("x-amz-delete-marker") == "true"

        query = f"?versionId={quote(version, safe='')}" if version else ""
        return await self._ask("DELETE", self._path(key) + query, removed)

    async def _versions(self, key: str) -> tuple[str, ...]:
        """Return the first page of an object's versions and delete markers.

        Some services and keys cannot list them. That matters only if the bucket keeps versions.
        """
        name = self._settings.prefix + key

        def ids(answer: Answer) -> tuple[str, ...]:
            if answer.status == 200:
                with suppress(S3Error), xml.expected("listing"):
                    listing = xml.read(answer.body, "ListVersionsResult")
                    entries = [*xml.items(listing.get("Version"))]
                    entries += xml.items(listing.get("DeleteMarker"))
                    own = (entry for entry in entries if _key_of(entry, listing) == name)
                    return tuple(str(entry.get("VersionId") or "null") for entry in own)
            failure = self._refusal(answer, "")
            if failure.retryable and answer.status != HTTPStatus.NOT_IMPLEMENTED:
                raise failure
            if _error(answer).get("Code") in _REMEDIES.keys() - {"AccessDenied"}:
                raise failure  # the settings are wrong
            if self._keeps_versions:
                text = f"it keeps old versions, and answers {answer.status} when asked for them"
                raise self._failure(
                    Code.CONFIG, f"{text}: allow this key to list and delete versions"
                )
            return ()

        query = f"encoding-type=url&prefix={quote(name, safe='')}&versions="
        return await self._ask("GET", f"{self._root or '/'}?{query}", ids, most_bytes=PAGE_BYTES)

    async def list(self, prefix: str, token: str = "") -> Page:
        """Return a page of keys with their sizes, and the token of the next; "" after the last.

        A page may be empty though more follow. An archived object has the size 0.
        """

        def page(answer: Answer) -> Page:
            if answer.status != 200:
                raise self._refusal(answer, "")
            try:
                with xml.expected("listing"):
                    return self._page(xml.read(answer.body, "ListBucketResult"), prefix, token)
            except S3Error:
                raise self._failure(Code.UNAVAILABLE, "its listing is malformed") from None

        asked = {"continuation-token": token} if token else {}  # signatures need them sorted
        asked |= {"encoding-type": "url", "list-type": "2"}
        asked["prefix"] = self._settings.prefix + prefix
        query = "&".join(f"{name}={quote(value, safe='')}" for name, value in asked.items())
        return await self._ask("GET", f"{self._root or '/'}?{query}", page, most_bytes=PAGE_BYTES)

    def close(self) -> None:
        """Close the connections. Requests that are in progress close theirs when they end."""
        self._http.close()

    def _page(self, listing: dict[str, Any], prefix: str, token: str) -> Page:
        """Raises KeyError, ValueError and the like if the listing is not the one asked for."""
        own, found = self._settings.prefix, []
        for entry in xml.items(listing.get("Contents")):
            key = _key_of(entry, listing)
            size = 0 if entry.get("StorageClass") in _ARCHIVES else int(entry["Size"])
            if not key.startswith(own + prefix) or size < 0:
                raise ValueError(key)
            found.append((key.removeprefix(own), size))
        if listing["IsTruncated"] == "false":
            return found, ""
        following = listing["NextContinuationToken"]
        if not isinstance(following, str) or following in ("", token):
            raise ValueError(following)
        return found, following

    # -- requests

    def _path(self, key: str) -> str:
        if not key:  # the request would concern the bucket itself
            raise ValueError("an object needs a key")
        return f"{self._root}/{quote(self._settings.prefix + key)}"

    async def _ask[T](
        self,
        method: str,
        target: str,
        read: Callable[[Answer], T],
        *,
        headers: Mapping[str, str] | None = None,
        body: Buffer = b"",
        digest: str = sigv4.EMPTY_HASH,
        most_bytes: int = DOCUMENT_BYTES,
    ) -> T:
        """Return what `read` makes of the answer. Both are repeated after UNAVAILABLE."""
        backoff, attempts = Backoff(self._env, _PAUSES, RETRY_FOR_S), iter(range(1, ATTEMPTS))

        def signed() -> dict[str, str]:
            return {**self._signed(method, target, digest), **(headers or {})}

        async def attempt() -> T:
            try:
                return read(await self._http.exchange(method, target, signed, body, most_bytes))
            except ssl.SSLCertVerificationError as error:
                text = f"its certificate is not accepted: {error.verify_message}"
                raise self._failure(Code.CONFIG, f"{text}; check `endpoint`, `ca_file`") from None
            except OSError as error:
                text = f"no answer from {self._host}: {error.strerror or error}"
                raise self._failure(Code.UNAVAILABLE, text) from None

        async def recover(failure: Failure) -> None:
            if not failure.retryable or backoff.is_over or not next(attempts, 0):
                raise failure
            await backoff.wait()

        return await retry(attempt, recover)

    def _signed(self, method: str, target: str, digest: str) -> dict[str, str]:
        """Return the headers that sign a request now. Its target is in canonical form."""
        now = datetime.fromtimestamp(self._env.clock.wall_ns() // 10**9, UTC)
        at, settings = now.strftime("%Y%m%dT%H%M%SZ"), self._settings
        headers = {"host": self._host, "x-amz-content-sha256": digest, "x-amz-date": at}
        names, lines = ";".join(headers), "".join(f"{n}:{v}\n" for n, v in headers.items())
        path, _, query = target.partition("?")
        canonical = "\n".join((method, path, query, lines, names, digest)).encode()
        scope = f"{at[:8]}/{settings.region}/s3/aws4_request"
        signature = sigv4.signature_by(canonical, at, scope, settings.secret_key)
        claim = f"Credential={settings.access_key}/{scope}, SignedHeaders={names}"
        return headers | {"authorization": f"{sigv4.ALGORITHM} {claim}, Signature={signature}"}

    def _trusted(self) -> ssl.SSLContext:
        """Read the certificates of the authorities. Blocks."""
        try:
            return authorities.client_context(self._settings.ca_file)
        except Failure as failure:
            raise self._failure(Code.CONFIG, failure.message) from None

    # -- errors

    def _refusal(self, answer: Answer, key: str) -> Failure:
        """Return the error for an answer that is not the expected one."""
        error, status = _error(answer), answer.status
        code = error.get("Code", "")
        if key and (status, code) == (404, "NoSuchKey"):
            return self._failure(Code.NO_REPLICA, f"it has no object {key}")
        said = f"{status} {code}: {error.get('Message', '')}".rstrip(":. ")
        said = said.replace(self._settings.secret_key, "...")[:QUOTED_MAX]
        if status >= 500 or status in _PASSING_STATUSES or code in _PASSING_CODES:
            kind, remedy = Code.UNAVAILABLE, "try again later"
        elif 300 <= status < 400:
            kind, remedy = Code.CONFIG, "redirects are not followed, check `endpoint` and `region`"
        else:
            kind, remedy = Code.CONFIG, "check its settings" if code else "is `endpoint` S3's?"
        return self._failure(kind, f"{self._host} answers {said}; {_REMEDIES.get(code, remedy)}")

    def _failure(self, code: Code, text: str) -> Failure:
        return Failure(code, printable(f"bucket {self._name}: {text}"))


def _digests(data: Buffer) -> tuple[str, str]:
    """Return SHA-256 and MD5, each in the form of its header."""
    md5 = hashlib.md5(data, usedforsecurity=False).digest()
    return hashlib.sha256(data).hexdigest(), base64.b64encode(md5).decode()


def _key_of(entry: dict[str, Any], listing: dict[str, Any]) -> str:
    key: str = entry["Key"]
    return unquote_plus(key) if listing.get("EncodingType") == "url" else key


def _error(answer: Answer) -> dict[str, str]:
    """Return the fields of S3's error document; none if the answer has something else."""
    try:
        return {name: str(value) for name, value in xml.read(answer.body, "Error").items()}
    except S3Error:
        return {}
