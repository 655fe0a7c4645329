"""Talks OpenID Connect to a provider: discovery, the code with PKCE, and refreshing.

Its keys are fetched for every token, so they may rotate at any time. Methods raise `RefusedError`
if the person must not log in, and Failure(UNAVAILABLE) if the provider is away or misconfigured.
"""

import base64
import hashlib
import hmac
import re
from collections.abc import Mapping
from functools import partial
from typing import NamedTuple
from urllib.parse import quote_plus, urlencode

import msgspec
from joserfc import jwt
from joserfc.errors import JoseError
from joserfc.jwk import KeySet

from dfs.errors import Code, Failure, printable
from dfs.gateway.identity import tokens
from dfs.gateway.identity.claims import Claims, has_too_many_groups
from dfs.gateway.identity.providers import Provider
from dfs.net.http import json_client
from dfs.runtime import Env

ALGORITHMS = tokens.ALGORITHMS
SKEW_S, DISCOVERED_S, SUBJECT_MAX = 60, 300.0, 255
# Answers to a refresh that ask for a new login, and say nothing against the person. "Expired or
# revoked" is none of them: Google and Okta say that of people who have left, too.
_LOGIN_IS_DUE = re.compile(
    r"\b(interaction|login|consent|mfa)_required"
    r"|AADSTS(70043|70044|70008|700082|700084|50055|50072|50076|50078|50079|50158)\b"  # Entra ID
    r"|invalid_rapt"  # Google's session length
    r"|token is not active|session not active"  # Keycloak
    r"|token (has |is )?expired(?! or)",
    re.IGNORECASE,
)
_KEYCLOAK_LOGIN = "/protocol/openid-connect/auth"
_GRAPH_USER_INFO = "/oidc/userinfo"
_GRAPH_GROUPS_AT_ONCE = 20


class RefusedError(Failure):
    """The provider does not vouch for the person, or its token is wrong."""

    def __init__(self, text: str) -> None:
        super().__init__(Code.UNAUTHENTICATED, printable(text[:300]))


class UnconfirmedError(Failure):
    """The provider works, but neither vouches for the person nor refuses."""

    def __init__(self, text: str) -> None:
        super().__init__(Code.UNAVAILABLE, printable(text[:300]))


class Discovery(msgspec.Struct):
    """What we use of a provider's description of itself."""

    issuer: str
    authorization_endpoint: str = ""  # an issuer that has no login lacks both
    token_endpoint: str = ""
    jwks_uri: str = ""
    userinfo_endpoint: str = ""
    scopes_supported: list[str] = []
    token_endpoint_auth_methods_supported: tuple[str, ...] = ("client_secret_basic",)
    claims_supported: list[str] | None = None


class Attempt(NamedTuple):
    """The secrets of one login, which the browser keeps meanwhile."""

    state: str
    nonce: str
    verifier: str


class Vouched(NamedTuple):
    """`claims` is None if the provider has sent none. `user_info` names those of userinfo."""

    claims: Claims | None
    refresh_token: str
    user_info: tuple[str, ...] = ()


def verified(
    token: str,
    keys: Claims,
    provider: Provider,
    nonce: str | None,
    now_s: float,
    *,
    is_of_program: bool = False,
) -> Claims:
    """Return the claims of an ID token. That of a refresh has no nonce. Pure.

    A program asks for a token with our audience, so the token names another party than us.
    """
    try:
        decoded = jwt.decode(token, KeySet.import_key_set(keys), registry=tokens.registry())  # type: ignore[arg-type]
    except JoseError, ValueError, KeyError, TypeError, AttributeError:
        raise RefusedError("the signature of its token is wrong") from None
    claims = decoded.claims
    audience, subject, ends_s = claims.get("aud"), claims.get("sub"), claims.get("exp")
    audiences, begins_s = (
        audience if isinstance(audience, list) else [audience],
        claims.get("nbf", 0),
    )
    party = claims.get("azp", provider.client_id if len(audiences) == 1 else None)
    are_times = isinstance(ends_s, int | float) and isinstance(begins_s, int | float)
    checks = {
        "issuer": claims.get("iss") == provider.issuer,
        "kind": tokens.may_identify(decoded.header, claims),
        "audience": provider.client_id in audiences
        and (is_of_program or party == provider.client_id),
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
        # Kubernetes offers its keys only under the type of RFC 7517.
        headers = {"Accept": "application/json, application/jwk-set+json", "User-Agent": "dfs"}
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
            found = None
        if found is None or not found.jwks_uri:
            remedy = "give its keys with --keys" if status in (401, 403) else "check the issuer"
            raise _away(f"{url} answers {status}, and describes no provider: {remedy}")
        if found.issuer != provider.issuer:
            raise _away(
                f"the provider calls itself {found.issuer[:200]!r}: give exactly that issuer"
            )
        if found.authorization_endpoint and not json_client.is_private(
            found.authorization_endpoint
        ):
            raise _away("the provider's login page has no HTTPS")
        self._discovered[provider.issuer] = found, now_s
        return found

    async def asks_offline(self, provider: Provider, prompt: str) -> bool:
        """Whether a login with this prompt asks for a refresh token that outlasts the session.

        Keycloak ends single sign-on if a session's first login does, so there a second one asks.
        """
        found = await self.discover(provider)
        is_keycloak = found.authorization_endpoint.endswith(_KEYCLOAK_LOGIN)
        return not is_keycloak or prompt == "consent" or "offline_access" in provider.scopes

    async def login_url(self, provider: Provider, attempt: Attempt, back: str, prompt: str) -> str:
        """Return where the browser is to go. `prompt` is "", "login" or "consent"."""
        found, digest = await self.discover(provider), hashlib.sha256(attempt.verifier.encode())
        is_known = "offline_access" in found.scopes_supported
        is_offline = is_known and await self.asks_offline(provider, prompt)
        query = {
            "response_type": "code",
            "client_id": provider.client_id,
            "redirect_uri": back,
            "scope": provider.scopes + " offline_access" * is_offline,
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
        more = await self._user_info(provider, answer, claims["sub"]) or {}
        claims = await self._with_all_groups(provider, answer, more | claims)
        return Vouched(claims, str(answer.get("refresh_token") or ""), tuple(more))

    async def refresh(self, provider: Provider, token: str) -> Claims:
        """Return new tokens. The old one may be used up then."""
        return await self._tokens(provider, {"grant_type": "refresh_token", "refresh_token": token})

    async def vouched_after(self, provider: Provider, tokens: Claims, subject: str) -> Vouched:
        """Userinfo counts before the ID token, which may repeat the claims of the login."""
        fresh = await self._user_info(provider, tokens, subject) or {}
        signed: Claims = {}
        if tokens.get("id_token"):
            try:
                signed = await self._verified(provider, tokens, None)
            except RefusedError as error:  # that is the provider's mistake, or our clock's
                raise _away(error.message) from None
            if signed["sub"] != subject:
                raise UnconfirmedError("the provider's token names another person")
        claims = await self._with_all_groups(provider, tokens, signed | fresh)
        return Vouched(claims or None, str(tokens.get("refresh_token") or ""), tuple(fresh))

    async def _with_all_groups(self, provider: Provider, tokens: Claims, claims: Claims) -> Claims:
        """Ask Microsoft Graph, which has Entra ID's userinfo, for groups that a token lacks."""
        user_info = (await self.discover(provider)).userinfo_endpoint
        if not (has_too_many_groups(claims, provider) and user_info.endswith(_GRAPH_USER_INFO)):
            return claims
        url = f"{user_info.removesuffix(_GRAPH_USER_INFO)}/v1.0/me/checkMemberGroups"
        headers = {
            "Authorization": f"Bearer {tokens.get('access_token')}",
            "Content-Type": "application/json",
        }
        named = list(dict.fromkeys((*provider.required, *provider.admins, *provider.groups)))
        groups = list[str]()
        for start in range(0, len(named), _GRAPH_GROUPS_AT_ONCE):
            body = msgspec.json.encode({"groupIds": named[start : start + _GRAPH_GROUPS_AT_ONCE]})
            work = partial(json_client.ask, "POST", url, body, headers)
            status, answer = await self._env.run_blocking(work, "providers")
            if status != 200 or not isinstance(answer.get("value"), list):
                return claims
            groups += answer["value"]
        return claims | {provider.groups_claim: groups}

    async def _tokens(self, provider: Provider, form: dict[str, str]) -> Claims:
        found, authorization = await self.discover(provider), ""
        if provider.secret and "client_secret_basic" in found.token_endpoint_auth_methods_supported:
            pair = f"{quote_plus(provider.client_id)}:{quote_plus(provider.secret)}"
            authorization = f"Basic {base64.b64encode(pair.encode()).decode()}"
        else:
            form["client_id"] = provider.client_id
            form |= {"client_secret": provider.secret} if provider.secret else {}
        status, answer = await self._ask(found.token_endpoint, form, authorization)
        if status in (400, 401, 403):
            _raise_if_about_person(answer, is_refresh="refresh_token" in form)
        if status != 200 or not answer:
            raise _away(f"the provider answers {status} {str(answer.get('error', ''))[:100]}")
        return answer

    async def public_keys(self, provider: Provider) -> Claims:
        """Fetch the key set that verifies the provider's tokens."""
        if provider.keys:
            return msgspec.json.decode(provider.keys, type=Claims)
        status, keys = await self._ask((await self.discover(provider)).jwks_uri)
        if status != 200:
            raise _away(f"the provider answers {status} for its keys")
        return keys

    async def _verified(self, provider: Provider, tokens: Claims, nonce: str | None) -> Claims:
        keys = await self.public_keys(provider)
        now_s = self._env.clock.wall_ns() / 1e9
        return verified(str(tokens.get("id_token", "")), keys, provider, nonce, now_s)

    async def _user_info(self, provider: Provider, tokens: Claims, subject: str) -> Claims | None:
        url = (await self.discover(provider)).userinfo_endpoint
        if not url:
            return None
        status, claims = await self._ask(url, None, f"Bearer {tokens.get('access_token')}")
        if status in (401, 403, 404):
            raise UnconfirmedError(f"the provider answers {status} about the person")
        if status != 200 or claims.get("sub") != subject:
            raise _away(f"the provider answers {status} about the person, or names another one")
        return {name: value for name, value in claims.items() if name != "auth_time"}


def _raise_if_about_person(answer: Claims, *, is_refresh: bool) -> None:
    """Other errors of the token endpoint are about this client, such as an expired secret."""
    error = answer.get("error")
    said = f"{error}: {answer.get('error_description', '')} {answer.get('error_hint', '')}".strip()
    if is_refresh and error != "invalid_client" and _LOGIN_IS_DUE.search(said):
        raise UnconfirmedError(f"the provider wants a new login ({said[:120]})")
    if error in ("invalid_grant", "access_denied"):
        raise RefusedError("it does not accept the login any more")
    if is_refresh and error in ("invalid_request", "unauthorized"):
        raise UnconfirmedError(f"the provider answers {said}")


def _away(text: str) -> Failure:
    return Failure(Code.UNAVAILABLE, printable(text))
