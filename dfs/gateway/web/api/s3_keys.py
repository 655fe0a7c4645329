"""A person's S3 keys: list them, make one, remove one.

The rules are those of tokens: a token with limits can do none of this, and a key ends with the
token that has made it.
"""

import json
from datetime import datetime
from typing import Annotated, Any

from msgspec import Meta, Struct

from dfs.gateway.identity.own_keys import Limits, S3Error, StoredKey, expiry_ns
from dfs.gateway.web.api.credentials import ID_LENGTH, owner_of
from dfs.gateway.web.api.schemas import time_of
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.errors import WebError, invalid

KEYS_MAX = 100  # of one person


class NewS3Key(Struct, forbid_unknown_fields=True):
    """A key that is wanted. All of its limits apply. `policy` is an IAM policy, or its text."""

    label: Annotated[str, Meta(min_length=1, max_length=100)]
    buckets: list[str] = []
    read_only: bool = False
    policy: dict[str, Any] | Annotated[str, Meta(min_length=1)] | None = None
    expires_at: Annotated[datetime, Meta(tz=True)] | None = None


class S3Key(Struct):
    """An access key. `secret_key` is returned only when it is made.

    `made_by` is the id of the token that has made it, and with which it ends.
    """

    access_key: str
    secret_key: str | None
    label: str
    buckets: list[str]
    read_only: bool
    policy: dict[str, Any] | None
    created_at: datetime
    expires_at: datetime | None
    enabled: bool
    expired: bool
    made_by: str | None


class S3Keys(Struct):
    """All of the user's keys. `may_create` is false for guests, and if only root makes keys."""

    keys: list[S3Key]
    may_create: bool


def _shown(call: Call, stored: StoredKey, secret: str | None = None) -> S3Key:
    limits = stored.limits
    return S3Key(
        access_key=stored.access_key,
        secret_key=secret,
        label=limits.label,
        buckets=list(limits.buckets),
        read_only=limits.read_only,
        policy=json.loads(limits.policy) if limits.policy else None,
        created_at=time_of(stored.key.created_ns),
        expires_at=time_of(limits.expires_ns) if limits.expires_ns else None,
        enabled=stored.key.enabled,
        expired=limits.has_expired(call.parts.env.clock.wall_ns()),
        made_by=limits.token[-ID_LENGTH:] or None,
    )


async def list_s3_keys(call: Call) -> S3Keys:
    account, own_keys = owner_of(call), call.parts.people.own_keys
    keys = [_shown(call, stored) for stored in await own_keys.of(account.uid)]
    return S3Keys(keys, may_create=account.role != "guest" and await own_keys.is_on())


async def post_s3_key(call: Call) -> S3Key:
    return await make_s3_key(call, await call.json(NewS3Key))


async def make_s3_key(call: Call, wanted: NewS3Key) -> S3Key:
    """Make a key for the principal."""
    uid, own_keys = owner_of(call).uid, call.parts.people.own_keys
    if len(await own_keys.of(uid)) >= KEYS_MAX:
        raise WebError(409, "too_many", f"You have {KEYS_MAX} S3 keys.", "Remove one first.")
    policy = json.dumps(wanted.policy) if isinstance(wanted.policy, dict) else wanted.policy
    limits = Limits(
        label=wanted.label,
        expires_ns=expiry_ns(wanted.expires_at.timestamp()) if wanted.expires_at else 0,
        buckets=tuple(wanted.buckets),
        read_only=wanted.read_only,
        policy=policy or "",
        token=call.principal.token,
    )
    try:
        stored = await own_keys.create(uid, limits)
    except S3Error as error:
        raise _refusal(error) from None
    call.record("token", None, f"made: S3 key {stored.access_key} ({wanted.label})")
    return _shown(call, stored, stored.key.secret)


def _refusal(error: S3Error) -> WebError:
    text = f"No key was made: {error.message}."
    if error.code == "AccessDenied":
        return WebError(403, "forbidden", text, "Ask the operator.")
    return invalid(text, "Correct that, and try again.")


async def end_s3_key(call: Call) -> None:
    uid, ring = owner_of(call).uid, call.parts.people.own_keys.ring
    stored = await ring.read(call.segments["access_key"])
    if stored is None or stored.key.uid != uid:
        raise WebError(404, "not_found", "You have no such key.", "It may be removed already.")
    if stored.limits.identity and not stored.key.enabled:  # the next ID token would make a new one
        raise WebError(403, "forbidden", "These temporary keys are disabled.", "Ask the operator.")
    await ring.remove(stored.access_key)
    call.record("token", None, f"removed: S3 key {stored.access_key}")


ROUTES = (
    Route("GET", f"{API}/s3-keys", list_s3_keys, "List your S3 keys", S3Keys),
    Route("POST", f"{API}/s3-keys", post_s3_key, "Make an S3 key", S3Key, NewS3Key, status=201),
    Route("DELETE", f"{API}/s3-keys/{{access_key}}", end_s3_key, "Remove an S3 key", status=204),
)
