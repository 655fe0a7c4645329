"""Uploads from web pages: a form with fields, and a file as its last part.

A user with a key signs a policy that says which fields are allowed. The page sends it with the form
(S3 API reference, "POST Object"). The policy has to mention all fields except those of the
signature.
"""

import base64
import hashlib
import hmac
import json
import re
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Any

from dfs.gateway.s3.api.payload import DECODED
from dfs.gateway.s3.auth import sigv4
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.times import seconds_of
from dfs.net.http.forms import FormReader
from dfs.runtime import Buffer

FIELDS_MAX_BYTES = 64 << 10  # limit for one field
FORM_MAX_BYTES = 2 << 20  # limit for all that comes before the file
FILE = "file"
_NOT_COVERED = ("awsaccesskeyid", "signature", "policy", "x-amz-signature", FILE)
_NEVER_COVERED = "x-ignore-", "x-amz-checksum-"


@dataclass(slots=True)
class Form:
    """The fields, with names in lower case, and the file that follows them."""

    fields: dict[str, str]
    filename: str
    _reader: FormReader
    size_bytes: int = 0

    async def data(self, least: int, most: int) -> AsyncIterator[Buffer]:
        """The file's bytes. Raises S3Error if there are too few or too many."""
        while piece := await self._reader.read():
            self.size_bytes += len(piece)
            if self.size_bytes > most:
                raise S3Error("EntityTooLarge", f"the policy allows {most} bytes")
            yield piece
        if self.size_bytes < least:
            raise S3Error("EntityTooSmall", f"the policy wants {least} bytes at least")


class _Reader(FormReader):
    """The file is the part named `file`. What follows it is ignored."""

    field_max_bytes, form_max_bytes, memory_factor = FIELDS_MAX_BYTES, FORM_MAX_BYTES, DECODED

    def _is_file(self, options: dict[bytes, bytes]) -> bool:
        return options.get(b"name", b"").lower() == FILE.encode()

    def _refusal(self, code: str, message: str) -> Exception:
        return S3Error(code, message)


async def read(content_type: str, body: AsyncIterator[Buffer]) -> Form:
    """Read the form up to the beginning of its file. Raises S3Error."""
    reader = _Reader(lambda: anext(body, b""), content_type)
    raw, filename = await reader.read_fields()
    fields = {
        k.decode(errors="replace").lower(): v.decode(errors="replace") for k, v in raw.items()
    }
    raw.clear()
    return Form(fields, filename.decode(errors="replace"), reader)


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
    except ValueError, RecursionError:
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
