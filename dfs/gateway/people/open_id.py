"""Talks OpenID Connect to a provider: discovery, the code with PKCE, and refreshing.

Its keys are fetched for every token, so they may rotate at any time. Methods raise `RefusedError`
if the person must not log in, and Failure(UNAVAILABLE) if the provider is away or misconfigured.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
from collections.abc import Mapping
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import quote_plus, urlencode

import msgspec
from joserfc import jwt
from joserfc.errors import JoseError
from joserfc.jwk import KeySet
from joserfc.jws import JWSRegistry

from dfs.errors import Code, Failure, printable
from dfs.gateway.people.providers import Provider
from dfs.http import json_client
from dfs.runtime import Env

ALGORITHMS = (
    *(kind + bits for kind in ("RS", "PS", "ES") for bits in ("256", "384", "512")),
    "Ed25519",
)
SKEW_S, DISCOVERED_S, SUBJECT_MAX = 60, 300.0, 255
Claims = dict[str, Any]


class RefusedError(Failure):
    """The provider does not vouch for the person, or its token is wrong."""

    def __init__(self, text: str) -> None:
        super().__init__(Code.UNAUTHENTICATED, printable(text[:300]))


class Discovery(msgspec.Struct):
    """What we use of a provider's description of itself."""

    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str
    userinfo_endpoint: str = ""
    scopes_supported: list[str] = []
    token_endpoint_auth_methods_supported: tuple[str, ...] = ("client_secret_basic",)


class Attempt(NamedTuple):
    """The secrets of one login, which the browser keeps meanwhile."""

    state: str
    nonce: str
    verifier: str


class Vouched(NamedTuple):
    """`claims` is None if the provider has sent none."""

    claims: Claims | None
    refresh_token: str


def verified(
    token: str, keys: Claims, provider: Provider, nonce: str | None, now_s: float
) -> Claims:
    """Return the claims of an ID token. That of a refresh has no nonce. Pure."""
    registry = JWSRegistry(algorithms=ALGORITHMS, strict_check_header=False)
    try:
        claims = jwt.decode(token, KeySet.import_key_set(keys), registry=registry).claims  # type: ignore[arg-type]
    except (JoseError, ValueError, KeyError, TypeError, AttributeError):
        raise RefusedError("the signature of its token is wrong") from None
    audience, subject, ends_s = claims.get("aud"), claims.get("sub"), claims.get("exp")
    audiences, begins_s = (
        audience if isinstance(audience, list) else [audience],
        claims.get("nbf", 0),
    )
    party = claims.get("azp", provider.client_id if len(audiences) == 1 else None)
    are_times = isinstance(ends_s, int | float) and isinstance(begins_s, int | float)
    checks = {
        "issuer": claims.get("iss") == provider.issuer,
        "audience": provider.client_id in audiences and party == provider.client_id,
        "expiry": are_times and begins_s - SKEW_S <= now_s < claims["exp"] + SKEW_S,
        "nonce": nonce is None or hmac.compare_digest(ascii(claims.get("nonce")), ascii(nonce)),
        "subject": isinstance(subject, str)
        and 0 < len(subject) <= SUBJECT_MAX
        and subject.isprintable(),
    }
    for name, is_right in checks.items():
        if not is_right:
            raise RefusedError(f"the {name} of its token is wrong")
    return claims


class OpenId:
    """One process's conversations with providers."""

    def __init__(self, env: Env) -> None:
        self._env = env
        self._discovered: dict[str, tuple[Discovery, float]] = {}

    async def _ask(
        self, url: str, form: Mapping[str, str] | None = None, authorization: str = ""
    ) -> tuple[int, Claims]:
        headers = {"Accept": "application/json", "User-Agent": "dfs"}
        headers |= {"Authorization": authorization} if authorization else {}
        method, body = ("POST", urlencode(form).encode()) if form else ("GET", None)
        work = partial(json_client.ask, method, url, body, headers)
        return await self._env.run_blocking(work, "providers")

    async def discover(self, provider: Provider) -> Discovery:
        known, now_s = self._discovered.get(provider.issuer), self._env.clock.monotonic()
        if known is not None and now_s < known[1] + DISCOVERED_S:
            return known[0]
        url = f"{provider.issuer.rstrip('/')}/.well-known/openid-configuration"
        status, answer = await self._ask(url)
        try:
            found = msgspec.convert(answer, Discovery)
        except msgspec.ValidationError:
            raise _away(
                f"{url} answers {status}, and describes no provider: check the issuer"
            ) from None
        if found.issuer != provider.issuer:
            raise _away(
                f"the provider calls itself {found.issuer[:200]!r}: give exactly that issuer"
            )
        if not json_client.is_private(found.authorization_endpoint):
            raise _away("the provider's login page has no HTTPS")
        self._discovered[provider.issuer] = found, now_s
        return found

    async def login_url(self, provider: Provider, attempt: Attempt, back: str, prompt: str) -> str:
        """Return where the browser is to go. `prompt` is "", "login" or "consent"."""
        found, digest = await self.discover(provider), hashlib.sha256(attempt.verifier.encode())
        is_known = "offline_access" in found.scopes_supported
        query = {
            "response_type": "code",
            "client_id": provider.client_id,
            "redirect_uri": back,
            "scope": provider.scopes + " offline_access" * is_known,
            "state": attempt.state,
            "nonce": attempt.nonce,
            "code_challenge": base64.urlsafe_b64encode(digest.digest()).decode().rstrip("="),
            "code_challenge_method": "S256",
        }
        query |= {} if is_known else {"access_type": "offline"}  # as Google wants it
        query |= {"prompt": prompt} if prompt else {}
        query |= {"max_age": "0"} if prompt == "login" else {}
        url = found.authorization_endpoint
        return f"{url}{'&' if '?' in url else '?'}{urlencode(query)}"

    async def redeem(self, provider: Provider, attempt: Attempt, back: str, code: str) -> Vouched:
        """Exchange the code that the browser has brought back."""
        grant = {"code": code, "redirect_uri": back, "code_verifier": attempt.verifier}
        answer = await self._tokens(provider, {"grant_type": "authorization_code", **grant})
        claims = await self._verified(provider, answer, attempt.nonce)
        more = await self._user_info(provider, answer, claims["sub"])
        return Vouched((more or {}) | claims, str(answer.get("refresh_token") or ""))

    async def refresh(self, provider: Provider, token: str) -> Claims:
        """Return new tokens. The old one may be used up then."""
        return await self._tokens(provider, {"grant_type": "refresh_token", "refresh_token": token})

    async def claims_after(self, provider: Provider, tokens: Claims, subject: str) -> Claims | None:
        """Return what the provider says of the person after a `refresh`, if anything."""
        claims = await self._user_info(provider, tokens, subject)
        if "id_token" in tokens:
            try:
                claims = (claims or {}) | await self._verified(provider, tokens, None)
            except RefusedError as error:  # that is the provider's mistake, or our clock's
                raise _away(error.message) from None
        return claims if claims is None or claims.get("sub") == subject else None

    async def _tokens(self, provider: Provider, form: dict[str, str]) -> Claims:
        found, authorization = await self.discover(provider), ""
        if provider.secret and "client_secret_basic" in found.token_endpoint_auth_methods_supported:
            pair = f"{quote_plus(provider.client_id)}:{quote_plus(provider.secret)}"
            authorization = f"Basic {base64.b64encode(pair.encode()).decode()}"
        else:
            form["client_id"] = provider.client_id
            form |= {"client_secret": provider.secret} if provider.secret else {}
        status, answer = await self._ask(found.token_endpoint, form, authorization)
        if status in (400, 401, 403) and answer.get("error") == "invalid_grant":
            raise RefusedError("it does not accept the login any more")
        if status != 200 or not answer:
            raise _away(f"the provider answers {status} {str(answer.get('error', ''))[:100]}")
        return answer

    async def _verified(self, provider: Provider, tokens: Claims, nonce: str | None) -> Claims:
        status, keys = await self._ask((await self.discover(provider)).jwks_uri)
        if status != 200:
            raise _away(f"the provider answers {status} for its keys")
        now_s = self._env.clock.wall_ns() / 1e9
        return verified(str(tokens.get("id_token", "")), keys, provider, nonce, now_s)

    async def _user_info(self, provider: Provider, tokens: Claims, subject: str) -> Claims | None:
        url = (await self.discover(provider)).userinfo_endpoint
        if not url:
            return None
        status, claims = await self._ask(url, None, f"Bearer {tokens.get('access_token')}")
        if status != 200 or claims.get("sub") != subject:
            raise _away(f"the provider answers {status} about the person, or names another one")
        return {name: value for name, value in claims.items() if name != "auth_time"}


def _away(text: str) -> Failure:
    return Failure(Code.UNAVAILABLE, printable(text))
