"""Uploads from web pages: a form with fields, and a file as its last part.

A user with a key signs a policy that says which fields are allowed. The page sends it with the form
(S3 API reference, "POST Object"). The policy has to mention all fields except those of the
signature.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import re
from collections import deque
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from python_multipart.exceptions import FormParserError
from python_multipart.multipart import MultipartParser, parse_options_header

from dfs.daemon import memory_budget
from dfs.gateway.s3.api.payload import DECODED
from dfs.gateway.s3.auth import sigv4
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.times import seconds_of
from dfs.runtime import Buffer

if TYPE_CHECKING:
    from python_multipart.multipart import MultipartCallbacks

FIELDS_MAX_BYTES = 64 << 10  # limit for one field
FORM_MAX_BYTES = 2 << 20  # limit for all that comes before the file
HEAD_MAX_BYTES = 8 << 10  # of one part
FILE = "file"
_NOT_COVERED = ("awsaccesskeyid", "signature", "policy", "x-amz-signature", FILE)
_NEVER_COVERED = "x-ignore-", "x-amz-checksum-"


@dataclass(slots=True)
class Form:
    """The fields, with names in lower case, and the file that follows them."""

    fields: dict[str, str]
    filename: str
    _rest: AsyncIterator[bytes]
    size_bytes: int = 0

    async def data(self, least: int, most: int) -> AsyncIterator[Buffer]:
        """The file's bytes. Raises S3Error if there are too few or too many."""
        async for piece in self._rest:
            self.size_bytes += len(piece)
            if self.size_bytes > most:
                raise S3Error("EntityTooLarge", f"the policy allows {most} bytes")
            yield piece
        if self.size_bytes < least:
            raise S3Error("EntityTooSmall", f"the policy wants {least} bytes at least")


@dataclass(slots=True)
class _Parts:
    """Collects what the parser finds."""

    fields: dict[str, str] = field(default_factory=dict)
    filename: str = ""
    has_file: bool = False
    ended: bool = False
    pieces: deque[bytes] = field(default_factory=deque)
    seen_bytes: int = 0  # bytes of the form that have been read
    _header: bytes = b""
    _value: bytes = b""
    _headers: dict[str, bytes] = field(default_factory=dict)
    _head_bytes: int = 0
    _name: str = ""
    _data: bytes = b""

    def callbacks(self) -> MultipartCallbacks:
        """The functions that the parser calls."""
        return {
            "on_part_begin": self._begin,
            "on_header_field": self._on_header,
            "on_header_value": self._on_value,
            "on_header_end": self._on_header_end,
            "on_headers_finished": self._on_headers,
            "on_part_data": self._on_data,
            "on_part_end": self._end,
        }

    def _begin(self) -> None:
        self._headers, self._name, self._data, self._head_bytes = {}, "", b"", 0

    def _on_header(self, data: bytes, start: int, end: int) -> None:
        self._header += data[start:end]
        self._must_be_short(end - start)

    def _on_value(self, data: bytes, start: int, end: int) -> None:
        self._value += data[start:end]
        self._must_be_short(end - start)

    def _must_be_short(self, more_bytes: int) -> None:
        """This also bounds parts behind the file, which no other limit concerns."""
        self._head_bytes += more_bytes
        if self._head_bytes > HEAD_MAX_BYTES:
            raise S3Error("MalformedPOSTRequest", "the head of a part is too long")

    def _on_header_end(self) -> None:
        self._headers[self._header.decode("latin-1").lower()] = self._value
        self._header = self._value = b""

    def _on_headers(self) -> None:
        _, options = parse_options_header(self._headers.get("content-disposition", b""))
        self._name = options.get(b"name", b"").decode("utf-8", "replace").lower()
        if self._name == FILE:
            self.has_file = True
            self.filename = options.get(b"filename", b"").decode("utf-8", "replace")

    def _on_data(self, data: bytes, start: int, end: int) -> None:
        if self._name == FILE and not self.ended:
            self.pieces.append(data[start:end])
        elif not self.has_file:
            self._data += data[start:end]
            if len(self._data) > FIELDS_MAX_BYTES:
                raise S3Error("MalformedPOSTRequest", "a field is too long")

    def _end(self) -> None:
        if self._name == FILE:
            self.ended = True  # what follows the file is ignored
        elif not self.has_file:
            self.fields[self._name] = self._data.decode("utf-8", "replace")


async def read(content_type: str, body: AsyncIterator[Buffer]) -> Form:
    """Read the form up to the beginning of its file. Raises S3Error."""
    kind, options = parse_options_header(content_type)
    if kind != b"multipart/form-data" or not options.get(b"boundary"):
        raise S3Error("MalformedPOSTRequest", "a form is sent as multipart/form-data")
    parts = _Parts()
    parser = MultipartParser(options[b"boundary"], parts.callbacks())

    async def feed() -> bool:
        piece = await anext(body, None)
        if piece is None:
            return False
        parts.seen_bytes += len(piece)
        if not parts.has_file:
            memory_budget.keep("fields", DECODED * parts.seen_bytes)
        try:
            parser.write(bytes(piece))
        except FormParserError as error:
            raise S3Error("MalformedPOSTRequest", f"the form cannot be read: {error}") from None
        return True

    async def rest() -> AsyncIterator[bytes]:
        while True:
            while parts.pieces:
                yield parts.pieces.popleft()
            if not await feed():
                break
        if not parts.ended:
            raise S3Error("IncompleteBody", "the form ends in the middle of its file")

    while not parts.has_file:
        if parts.seen_bytes > FORM_MAX_BYTES:
            raise S3Error("MalformedPOSTRequest", "the fields before the file are too long")
        if not await feed():
            raise S3Error("InvalidArgument", "POST requires exactly one file upload per request")
    return Form(parts.fields, parts.filename, rest())


# -- policies


@dataclass(frozen=True, slots=True)
class Allowed:
    """The size that the policy allows for the file."""

    least_bytes: int = 0
    most_bytes: int = 5 << 30


def access_key_of(fields: Mapping[str, str]) -> str:
    """The access key that the form names as its signer; "" for none. Raises S3Error."""
    if "policy" not in fields:
        return ""
    named = fields.get("x-amz-credential", "").partition("/")[0] or fields.get("awsaccesskeyid", "")
    if not named or not (fields.get("signature") or fields.get("x-amz-signature")):
        raise S3Error("InvalidArgument", "a form with a policy names a key, and is signed")
    return named


def check_signature(fields: Mapping[str, str], secret: str) -> None:
    """Raise S3Error SignatureDoesNotMatch if the policy was not signed with this secret."""
    policy = fields["policy"]
    if "x-amz-signature" in fields:
        scope = fields.get("x-amz-credential", "").partition("/")[2]
        expected, given = sigv4.sign(policy, secret, scope), fields["x-amz-signature"]
    else:  # the older form of signatures, which pages still use
        digest = hmac.new(secret.encode(), policy.encode(), hashlib.sha1).digest()
        expected, given = base64.b64encode(digest).decode(), fields["signature"]
    if not hmac.compare_digest(expected.encode(), given.encode()):
        raise S3Error("SignatureDoesNotMatch", "the policy was not signed with this key")


def check_policy(fields: Mapping[str, str], bucket: str, now_s: float) -> Allowed:
    """Raise S3Error unless the policy allows these fields at this time."""
    policy = _decoded(fields["policy"])
    expiration, conditions = policy.get("expiration"), policy.get("conditions")
    if not isinstance(expiration, str) or not isinstance(conditions, list) or not conditions:
        raise S3Error("InvalidPolicyDocument", "a policy has an expiration and conditions")
    seconds = seconds_of(expiration)
    if seconds is None or "T" not in expiration:
        raise S3Error("InvalidPolicyDocument", f"{expiration!r} is no time")
    if seconds < now_s:
        raise S3Error("AccessDenied", "Invalid according to Policy: Policy expired.")
    given = {**fields, "bucket": bucket}
    allowed, covered = Allowed(), {"bucket"}
    for condition in conditions:
        operator, name, value = _parsed(condition)
        if operator == "content-length-range":
            allowed = Allowed(_length(name), _length(value))
            continue
        covered.add(name)
        found = given.get(name, "")
        if not (found == value if operator == "eq" else found.startswith(str(value))):
            raise S3Error("AccessDenied", f"Invalid according to Policy: {name} is {found!r}")
    free = (n for n in fields if n not in _NOT_COVERED and not n.startswith(_NEVER_COVERED))
    extra = sorted(name for name in free if name not in covered)
    if extra:
        raise S3Error("AccessDenied", f"Invalid according to Policy: Extra input fields: {extra}")
    return allowed


def _decoded(text: str) -> dict[str, Any]:
    try:
        policy = json.loads(base64.b64decode(text, validate=True))
    except (ValueError, RecursionError):
        raise S3Error("InvalidPolicyDocument", "the policy is no JSON in base64") from None
    if not isinstance(policy, dict):
        raise S3Error("InvalidPolicyDocument", "a policy is a JSON object")
    return policy


def _parsed(condition: Any) -> tuple[str, str, Any]:
    """The operator, field name and value of a condition. Raises S3Error."""
    if isinstance(condition, dict) and len(condition) == 1:
        name, value = next(iter(condition.items()))
        return "eq", str(name).lower(), value
    if isinstance(condition, list) and len(condition) == 3:
        operator, name, value = condition
        if str(operator).lower() == "content-length-range":
            return "content-length-range", name, value
        if str(operator).lower() in ("eq", "starts-with") and str(name).startswith("$"):
            return str(operator).lower(), str(name)[1:].lower(), value
    raise S3Error("InvalidPolicyDocument", f"the condition {condition!r} cannot be read")


def _length(value: Any) -> int:
    if isinstance(value, int | str) and re.fullmatch("[0-9]{1,18}", str(value)):
        return int(value)
    raise S3Error("InvalidPolicyDocument", f"{value!r} is no length")
