"""Access keys of all kinds: plain, limited and temporary. Finds the one that has signed a request.

A limited key has two JSON documents:

    keys/limited-KEY    a `Key`, like that of a plain key at `keys/KEY`
    key-limits/KEY      its `Limits`, which never change

No access key begins with `limited-`. Without its limits a key does not work, so it is safe to
interrupt its creation or removal.

There are two more documents:

    state/session-secret            signs temporary keys; random bytes, made with the first of them
    settings/s3-self-made-buckets   `true` if keys that people have made themselves create buckets

`revoked-keys/KEY` has the time in ns by which that temporary key expires anyway.
"""

from collections.abc import AsyncIterator
from dataclasses import replace
from typing import NamedTuple

import msgspec

from dfs.client import Client, origin
from dfs.gateway.accounts.tokens import Tokens
from dfs.gateway.common import rates
from dfs.gateway.common.mirror import is_mirror
from dfs.gateway.common.steady_time import SteadyTime
from dfs.gateway.s3.auth import key_policies, session_tokens
from dfs.gateway.s3.auth.authorization import Policy
from dfs.gateway.s3.auth.keys import (
    KEY_BYTES,
    SECRET_BYTES,
    Identity,
    Key,
    Keys,
    User,
    is_key_name,
)
from dfs.gateway.s3.auth.policy import texts
from dfs.gateway.s3.auth.session_tokens import Session, TemporaryKey
from dfs.gateway.s3.auth.sigv4 import is_same
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store.buckets import check_name
from dfs.gateway.s3.store.documents import Documents
from dfs.gateway.s3.times import iso_time
from dfs.runtime import Env

LIMITED = "limited-"
BUCKETS_MAX = 50
LABEL_MAX = 100
REVOKED_MAX = 10_000
TEMPORARY_MAX_S = 365 * 86_400
LAST_EXPIRY_NS = 7_258_118_400 * 10**9  # the start of the year 2200
_SIGNING_SECRET = "session-secret"
_SELF_MADE_BUCKETS = "s3-self-made-buckets"


class Limits(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """What binds a key. All of it applies together, and a default means no limit."""

    label: str = ""
    expires_ns: int = 0
    buckets: tuple[str, ...] = ()
    read_only: bool = False
    policy: str = ""
    is_self_made: bool = False  # by its user, and not by root
    # The key ends with these documents, of `tokens` and `identities`.
    token: str = ""
    identity: str = ""
    # As in the key. Limits that were left behind must fit no later key.
    uid: int | None = None
    created_ns: int = 0

    @property
    def policies(self) -> tuple[Policy, ...]:
        found = [key_policies.parsed(self.policy)] if self.policy else []
        if self.buckets or self.read_only:
            found.append(key_policies.for_buckets(self.buckets, read_only=self.read_only))
        return tuple(found)

    @property
    def fault(self) -> str:
        """What is not understood in a policy that an earlier release has stored; or ""."""
        return next(iter(texts.of_text(self.policy, None).faults), "") if self.policy else ""

    def has_expired(self, now_ns: int) -> bool:
        return 0 < self.expires_ns <= now_ns


NO_LIMITS = Limits()


class StoredKey(NamedTuple):
    """A plain or limited key. `document` is its name in `keys`."""

    access_key: str
    document: str
    key: Key
    limits: Limits


class Signer(NamedTuple):
    """The key that a request names. If it has a `session`, `stored` is its parent."""

    secret: str
    stored: StoredKey
    session: Session | None = None
    temporary_key: str = ""


class _LinkedIdentity(msgspec.Struct):
    """The part of `dfs.gateway.identity.providers.Identity` that matters here."""

    uid: int


class KeyRing:
    """All keys of a cluster. Methods raise S3Error and Failure."""

    def __init__(self, env: Env, client: Client, keys: Keys | None = None) -> None:
        self._env, self._client = env, client
        self.keys = keys or Keys(env, client)
        self._limits = Documents(env, client, Limits, "key-limits")
        self._identities = Documents(env, client, _LinkedIdentity, "identities")
        self._secrets = Documents(env, client, bytes, "state")
        self._settings = Documents(env, client, bool, "settings")
        self._revoked = Documents(env, client, int, "revoked-keys")
        self._tokens = Tokens(env, client)
        self._rates = rates.RateLimiter(env, client).documents

    # -- stored keys

    async def create(
        self, key: Key, limits: Limits, *, user: User | None = None, access_key: str = ""
    ) -> str | None:
        """Like `Keys.create`."""
        if access_key and await self.read(access_key):
            return None
        if limits == NO_LIMITS:
            return await self.keys.create(key, user, access_key)
        limits = _checked(limits, key)
        access_key = access_key or self._env.random.token(KEY_BYTES).hex().upper()
        key.secret = key.secret or self._env.random.token(SECRET_BYTES).hex()
        if not await self.keys.documents.add(LIMITED + access_key, key):
            return None
        await self.keys.add_user(key.uid, user)
        await self._limits.put(access_key, lambda _: limits)
        return access_key

    async def complete(self, access_key: str, limits: Limits) -> None:
        """Finish a creation with these limits, if it was interrupted or is still running."""
        stored = await self._read(LIMITED + access_key)
        if stored is not None and stored.limits is NO_LIMITS:
            await self.keys.add_user(stored.key.uid, None)
            await self._limits.put(access_key, lambda _: _checked(limits, stored.key))

    async def remove(self, access_key: str) -> bool:
        """Remove a key with its rate limit and temporary keys. Returns whether it existed."""
        if not is_key_name(access_key):
            return False
        await self._limits.remove(access_key)
        was_limited = await self.keys.documents.remove(LIMITED + access_key)
        was_plain = await self.keys.documents.remove(access_key)
        for name in await self._rates.names():  # so a repeated removal finds it without the uid
            if name.partition("-")[2] == access_key:
                await self._rates.remove(name)
        return was_plain or was_limited

    async def read(self, access_key: str) -> StoredKey | None:
        """Return a stored key, even if it does not work."""
        if not is_key_name(access_key):
            return None
        if self.keys.documents.known(LIMITED + access_key):  # a missing name costs more to find
            return await self._read(LIMITED + access_key)
        return await self._read(access_key) or await self._read(LIMITED + access_key)

    async def each(self, uid: int | None = None) -> AsyncIterator[StoredKey]:
        """Yield all stored keys, or those of one user."""
        async for document, key in self.keys.documents.each():
            if uid in (None, key.uid) and (stored := await self._read(document)):
                yield stored

    async def _read(self, document: str) -> StoredKey | None:
        """A key whose limits, token or identity are gone is returned as disabled."""
        key = await self.keys.documents.read(document)
        if key is None:
            return None
        key, access_key = await self.keys.current(key), document.removeprefix(LIMITED)
        if access_key == document:
            return StoredKey(access_key, document, key, NO_LIMITS)
        limits = await self._limits.read(access_key)
        if limits and (limits.uid, limits.created_ns) != (key.uid, key.created_ns):
            limits = None
        if limits is None or not await self._has_maker(limits):
            key = msgspec.structs.replace(key, enabled=False)
        return StoredKey(access_key, document, key, limits or NO_LIMITS)

    async def _has_maker(self, limits: Limits) -> bool:
        if limits.identity:
            identity = await self._identities.read(limits.identity)
            return identity is not None and identity.uid == limits.uid
        return not limits.token or await self._tokens.by_digest(limits.token) is not None

    async def working(self, access_key: str) -> Key | None:
        """Return a stored key if it is enabled, and has not expired."""
        stored = await self.read(access_key)
        if stored is None or stored.limits.has_expired(self._env.clock.wall_ns()):
            return None
        return stored.key if stored.key.enabled else None

    # -- revoked temporary keys

    async def revoke(self, access_key: str) -> None:
        """End a temporary key. Nothing shows whether it has been issued."""
        now_ns, revoked = self._env.clock.wall_ns(), await self._revoked.all()
        time = SteadyTime(self._client)
        expired = [name for name, until_ns in revoked.items() if await time.has_passed(until_ns)]
        for name in expired:
            await self._revoked.remove(name)
        if len(revoked) - len(expired) >= REVOKED_MAX:
            text = f"{REVOKED_MAX:,} temporary keys are revoked already: disable its parent instead"
            raise S3Error("InvalidRequest", text)
        await self._revoked.add(access_key, now_ns + TEMPORARY_MAX_S * 10**9)

    async def is_revoked(self, temporary_key: str) -> bool:
        return bool(temporary_key) and temporary_key in await self._revoked.all()

    # -- new buckets, which lie outside the quota of a person's home

    async def allows_self_made_buckets(self) -> bool:
        return bool(await self._settings.read(_SELF_MADE_BUCKETS))

    async def set_self_made_buckets(self, *, allowed: bool) -> None:
        await self._settings.put(_SELF_MADE_BUCKETS, lambda _: allowed)

    # -- requests

    async def issue(self, session: Session, parent: Key) -> TemporaryKey:
        """Make a temporary key."""
        signing_secret = await self._secrets.read(_SIGNING_SECRET)
        if signing_secret is None:
            if is_mirror(self._client):
                text = "this mirror issues temporary keys once its source has issued one"
                raise S3Error("AccessDenied", text)
            new = self._env.random.token(SECRET_BYTES)
            signing_secret = await self._secrets.put(_SIGNING_SECRET, lambda old: old or new)
        return session_tokens.key_of(session_tokens.encode(session), parent, signing_secret)

    async def signer(self, access_key: str, token: str) -> Signer:
        """Find the key that a request names. Check the signature, and then call `admit`.

        A stored key ignores the token, which programs may have left in their environment.
        """
        looks_temporary = session_tokens.looks_temporary(access_key)
        if looks_temporary and (session := session_tokens.decode(token)):
            return await self._temporary_signer(access_key, token, session)
        stored = await self.read(access_key)
        if stored is None and looks_temporary:
            problem = "malformed" if token else "missing"
            raise S3Error("InvalidToken", f"the session token of this temporary key is {problem}")
        if stored is None or not stored.key.enabled:
            text = "The access key Id you provided does not exist in our records"
            raise S3Error("InvalidAccessKeyId", text)
        return Signer(stored.key.secret, stored)

    async def _temporary_signer(self, access_key: str, token: str, session: Session) -> Signer:
        parent = await self.read(session.parent)
        if parent is None or not parent.key.enabled:
            text = "this temporary key has ended with the key or the account that it was made from"
            raise S3Error("InvalidAccessKeyId", text)
        if signing_secret := await self._secrets.read(_SIGNING_SECRET):
            expected = session_tokens.key_of(token, parent.key, signing_secret)
            if is_same(expected.access_key, access_key):
                if await self.is_revoked(access_key):
                    raise S3Error("InvalidAccessKeyId", "this temporary key has been revoked")
                return Signer(expected.secret, parent, session, access_key)
        text = "the session token is not that of this access key, or its parent was disabled since"
        raise S3Error("InvalidToken", text)

    async def admit(self, signer: Signer) -> Identity:
        """Return the identity behind a correct signature, and name it to the audit trail."""
        origin.identify(signer.stored.key.uid)
        if signer.stored.limits is not NO_LIMITS or signer.session is not None:
            origin.identify_device(signer.stored.access_key)
        return await self.identity_of(signer)

    async def identity_of(self, signer: Signer) -> Identity:
        stored, session = signer.stored, signer.session
        identity = await self.keys.identity(stored.access_key, stored.key)
        if stored.limits is NO_LIMITS and session is None:
            return identity
        now_ns = self._env.clock.wall_ns()
        if stored.limits.has_expired(now_ns):
            raise _expired(stored.limits.expires_ns)
        if session and session.expires_ns <= now_ns:
            raise _expired(session.expires_ns)
        policies = stored.limits.policies
        if session and session.policy:
            policies += (key_policies.parsed(session.policy),)
        return replace(
            identity,
            policies=policies,
            has_self_made_key=stored.limits.is_self_made,
            temporary_key=signer.temporary_key,
            session_name=session.name if session else "",
        )


def expiry_ns(time_s: float) -> int:
    """Return `Limits.expires_ns` for any time. It is never 0, which would mean no expiry."""
    return int(min(max(time_s, 1), LAST_EXPIRY_NS // 10**9)) * 10**9


def _expired(at_ns: int) -> S3Error:
    return S3Error("ExpiredToken", f"the key expired at {iso_time(at_ns)}: get a new one")


def _checked(limits: Limits, key: Key) -> Limits:
    """Return the limits as they are stored for a new key."""
    if limits.expires_ns and not key.created_ns < limits.expires_ns < LAST_EXPIRY_NS:
        raise S3Error("InvalidArgument", "a key has to expire between now and the year 2200")
    if len(limits.label) > LABEL_MAX or not limits.label.isprintable():
        raise S3Error("InvalidArgument", f"a label has up to {LABEL_MAX} printable characters")
    if len(limits.buckets) > BUCKETS_MAX:
        raise S3Error("InvalidArgument", f"a key names up to {BUCKETS_MAX} buckets: use a policy")
    for bucket in limits.buckets:
        check_name(bucket)
    policy = limits.policy and key_policies.checked(limits.policy, key_policies.STORED_MAX_BYTES)
    return msgspec.structs.replace(limits, policy=policy, uid=key.uid, created_ns=key.created_ns)
