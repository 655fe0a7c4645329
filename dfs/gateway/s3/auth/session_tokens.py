"""Temporary keys, which are stored nowhere: the session token says all about one. Pure.

A token is `dfs1.` and a `Session` as JSON in URL-safe base64 without padding. The access key and
the secret are HMACs of the token and of its *parent*, a stored key, under a secret that only
gateways know. So the access key authenticates the token, neither reveals a secret, and not even the
parent's holder can make a temporary key without the audit trail's knowledge.
"""

import base64
import hmac
import re
from typing import NamedTuple

import msgspec

from dfs.gateway.s3.auth.keys import SECRET_BYTES, Key
from dfs.net.http.connection import Request

MAGIC = "dfs1."
FIELD = "x-amz-security-token"  # the name of the header, and of the field in a form
TOKEN_MAX_BYTES = 8192
_KEY_PREFIX = "ASIA"  # as Amazon's temporary keys begin
_KEY_BYTES = 10
_ACCESS_KEY = re.compile(_KEY_PREFIX + "[A-Z2-7]{16}")


class Session(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A temporary key. `parent` is an access key, and `name` is the caller's RoleSessionName."""

    parent: str
    expires_ns: int
    nonce: str
    name: str
    policy: str = ""


def token_of(request: Request) -> str:
    """Return the token in a request's headers or signed URL; "" for none."""
    query = request.query
    return request.headers.get(FIELD) or query.get("X-Amz-Security-Token") or query.get(FIELD, "")


def encode(session: Session) -> str:
    return MAGIC + base64.urlsafe_b64encode(msgspec.json.encode(session)).decode().rstrip("=")


def decode(token: str) -> Session | None:
    """Return what a token claims; None if it is malformed. Compare its `key_of` afterwards."""
    if len(token) > TOKEN_MAX_BYTES or not token.startswith(MAGIC):
        return None
    try:
        data = base64.urlsafe_b64decode(token.removeprefix(MAGIC) + "==")
        return msgspec.json.decode(data, type=Session)
    except ValueError, msgspec.DecodeError:
        return None


def looks_temporary(access_key: str) -> bool:
    return _ACCESS_KEY.fullmatch(access_key) is not None


class TemporaryKey(NamedTuple):
    access_key: str
    secret: str
    token: str


def key_of(token: str, parent: Key, signing_secret: bytes) -> TemporaryKey:
    """A parent that was disabled, or made again with the same secret, gives another result."""

    def derive(purpose: str) -> bytes:
        parts = [purpose, parent.secret, parent.uid, parent.created_ns, token]
        if parent.times_enabled:
            parts.append(parent.times_enabled)
        return hmac.digest(signing_secret, msgspec.json.encode(parts), "sha256")

    return TemporaryKey(
        access_key=_KEY_PREFIX + base64.b32encode(derive("access key")[:_KEY_BYTES]).decode(),
        secret=derive("secret")[:SECRET_BYTES].hex(),
        token=token,
    )
