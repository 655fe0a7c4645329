"""Verifies the ID tokens of AssumeRoleWithWebIdentity, and finds the parent of the temporary key.

Each identity has one stored key as that parent, whose secret nobody is shown. It follows the
account like any key. Deleting it ends its temporary keys, and the next token makes a new one.

Anybody can send tokens, so a provider's public keys are cached. A token that they do not verify
has them fetched again, but at most once in `REFETCH_S`. While it is away, its last keys still
count for `STALE_S`.
"""

import hashlib
import json
import math
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, field

import trio
from joserfc import jws
from joserfc.errors import JoseError

from dfs.client import Client, origin
from dfs.errors import Failure
from dfs.gateway.accounts.accounts import Account
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.identity import tokens
from dfs.gateway.identity.claims import Claims
from dfs.gateway.identity.identities import Identities
from dfs.gateway.identity.management import People
from dfs.gateway.identity.open_id import RefusedError, verified
from dfs.gateway.identity.providers import Provider, name_of
from dfs.gateway.s3.api.sts import WebIdentity
from dfs.gateway.s3.auth.key_ring import NO_LIMITS, Limits, StoredKey, expiry_ns
from dfs.gateway.s3.errors import S3Error
from dfs.runtime import Env

TOKEN_MAX_BYTES = 20_000
CACHED_S = 60.0
REFETCH_S = 2.0
STALE_S = 12 * 3600.0


@dataclass
class _PublicKeys:
    """The result of the last request for a provider's keys."""

    lock: trio.Lock = field(default_factory=trio.Lock)
    asked_s: float = -math.inf
    fetched_s: float = -math.inf
    keys: Claims = field(default_factory=dict)
    problem: str = ""


class WebIdentities:
    """The OpenID providers, as one S3 gateway uses them."""

    def __init__(self, env: Env, client: Client, machine: Machine) -> None:
        people = People(env, client, machine)
        self._env = env
        self._identities = Identities(env, client, people)
        self._own_keys = people.own_keys
        self._public_keys = defaultdict[str, _PublicKeys](_PublicKeys)  # by configured issuer
        self._first_login = trio.Lock()

    async def __call__(self, token: str) -> WebIdentity:
        """Raises S3Error."""
        await self._own_keys.require_on()
        unverified = _unverified_claims(token)
        provider = await self._provider_of(unverified)
        expires_s = unverified.get("exp")
        if isinstance(expires_s, int | float) and expires_s <= self._now_s():
            raise S3Error("ExpiredTokenException", "the ID token has expired: get a new one")
        claims = await self._verified(token, provider)
        try:
            uid = await self._uid_of(provider, claims)
        except RefusedError as error:
            raise S3Error("AccessDenied", error.message) from None
        origin.identify(uid)
        return WebIdentity(
            parent=await self._parent(provider, claims["sub"], uid),
            issuer=provider.issuer,
            audience=provider.client_id,
            subject=claims["sub"],
            expires_ns=expiry_ns(claims["exp"]),
        )

    def _now_s(self) -> float:
        return self._env.clock.wall_ns() / 1e9

    async def _provider_of(self, claims: Claims) -> Provider:
        """Several providers may have one issuer, each with its own client."""
        providers = (await self._identities.providers.documents.all()).values()
        of_issuer = [one for one in providers if one.issuer == claims.get("iss")]
        if not of_issuer:
            text = "no provider here has the token's issuer: see `dfs user provider list`"
            raise S3Error("InvalidIdentityToken", text)
        audience = claims.get("aud")
        audiences = audience if isinstance(audience, list) else [audience]
        of_issuer.sort(key=lambda one: one.client_id != claims.get("azp"))
        of_client = (one for one in of_issuer if one.client_id in audiences)
        return next(of_client, of_issuer[0])

    async def _verified(self, token: str, provider: Provider) -> Claims:
        cached = self._public_keys[provider.issuer]
        for max_age_s in (CACHED_S, REFETCH_S):
            await self._refresh(cached, provider, max_age_s)
            try:
                return verified(
                    token, cached.keys, provider, None, self._now_s(), is_of_program=True
                )
            except RefusedError as error:
                reason = error.message
        if cached.problem:
            raise S3Error("IDPCommunicationError", cached.problem)
        raise S3Error("InvalidIdentityToken", f"{provider.name}: {reason}")

    async def _refresh(self, cached: _PublicKeys, provider: Provider, max_age_s: float) -> None:
        clock = self._env.clock
        if clock.monotonic() - cached.asked_s < max_age_s:
            return
        async with cached.lock:
            if clock.monotonic() - cached.asked_s < max_age_s:
                return
            try:
                cached.keys = await self._identities.open_id.public_keys(provider)
                cached.problem, cached.fetched_s = "", clock.monotonic()
            except Failure as failure:
                cached.problem = f"{provider.name} cannot be asked: {failure.message}"
                if clock.monotonic() - cached.fetched_s > STALE_S:
                    cached.keys = {}
            cached.asked_s = clock.monotonic()

    async def _uid_of(self, provider: Provider, claims: Claims) -> int:
        if await self._identities.providers.identities.read(name_of(provider, claims["sub"])):
            return await self._identities.uid_for_token(provider, claims)
        async with self._first_login:  # the workers of a job start together, and need one account
            return await self._identities.uid_for_token(provider, claims)

    async def _parent(self, provider: Provider, subject: str, uid: int) -> StoredKey:
        account, ring = await self._own_keys.holder(uid), self._own_keys.ring
        identity = name_of(provider, subject)
        digest = hashlib.sha256(f"{identity} {uid}".encode()).hexdigest()
        access_key = f"OIDC{digest[:24].upper()}"
        limits = Limits(label=f"Temporary keys through {provider.name}", identity=identity)
        stored = await ring.read(access_key)
        if stored is None or not _is_up_to_date(stored, account):
            stored = await self._own_keys.create(uid, limits, access_key)
        if not stored.key.enabled or stored.key.uid != uid:
            remedy = f"root enables them with `dfs s3 key enable {access_key}`"
            raise S3Error("AccessDenied", f"your temporary keys are disabled: {remedy}")
        return stored


def _is_up_to_date(stored: StoredKey, account: Account) -> bool:
    """Its creation may be unfinished, and a machine's groups change without notice."""
    has_same_groups = {stored.key.gid, *stored.key.groups} == {account.gid, *account.groups}
    return stored.limits is not NO_LIMITS and has_same_groups


def _unverified_claims(token: str) -> Claims:
    if len(token) <= TOKEN_MAX_BYTES:
        with suppress(JoseError, ValueError, TypeError, RecursionError):
            claims = json.loads(
                jws.extract_compact(token.encode(), registry=tokens.registry()).payload
            )
            if isinstance(claims, dict):
                return claims
    text = f"WebIdentityToken is no JWT of up to {TOKEN_MAX_BYTES} bytes: send an ID token"
    raise S3Error("InvalidIdentityToken", text)
