"""The Security Token Service: AssumeRole, AssumeRoleWithWebIdentity and GetCallerIdentity.

As in MinIO, it has the address of S3, and there are no roles: a temporary key acts as its parent's
user, whatever RoleArn says. Parameters come in a form or in the query.
"""

import hashlib
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from typing import Any, NamedTuple
from urllib.parse import parse_qsl

from dfs.client import origin
from dfs.gateway.common.rates import Pace, RateLimiter
from dfs.gateway.s3 import xml
from dfs.gateway.s3.api.payload import Payload
from dfs.gateway.s3.auth import key_policies, session_tokens, sigv4
from dfs.gateway.s3.auth.key_ring import TEMPORARY_MAX_S, KeyRing, Signer, StoredKey
from dfs.gateway.s3.auth.keys import Identity, canonical_id
from dfs.gateway.s3.auth.policy_context import Asked
from dfs.gateway.s3.auth.session_tokens import Session
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.times import iso_time
from dfs.net.http.connection import Request, Response, number_in
from dfs.runtime import Env

NAMESPACE = "https://sts.amazonaws.com/doc/2011-06-15/"
FORM_MAX_BYTES = 96 << 10
FIELDS_MAX = 200
NONCE_BYTES = 8
DURATION_MIN_S = 900
DURATION_DEFAULT_S = 3600
DURATION_MAX_S = TEMPORARY_MAX_S
WEB_DURATION_MAX_S = 12 * 3600  # the provider has to vouch for the person again by then

_SESSION_NAME = re.compile(r"[\w+=,.@-]{1,64}", re.ASCII)
# S3's error codes -> those of STS, with their status.
_ERRORS = {
    "AuthorizationHeaderMalformed": ("IncompleteSignature", 400),
    "ExpiredToken": ("ExpiredToken", 403),
    "InvalidAccessKeyId": ("InvalidClientTokenId", 403),
    "InvalidToken": ("InvalidClientTokenId", 403),
    "MalformedPolicy": ("MalformedPolicyDocument", 400),
    "SlowDown": ("Throttling", 400),
}

Parameters = Mapping[str, str]


class WebIdentity(NamedTuple):
    """What a verified ID token says, and the parent of that person's temporary keys."""

    parent: StoredKey
    issuer: str
    audience: str
    subject: str
    expires_ns: int


# Takes an ID token. Raises S3Error.
VerifyToken = Callable[[str], Awaitable[WebIdentity]]


class _Terms(NamedTuple):
    """What the caller asks of a temporary key. A duration of 0 means the default."""

    name: str
    policy: str
    duration_s: int


def is_meant(request: Request) -> bool:
    """Whether a request that names no bucket is for STS."""
    is_form = "x-www-form-urlencoded" in request.headers.get("content-type", "")
    return "Action" in request.query or (request.method == "POST" and is_form)


class TokenService:
    """Answers the requests of STS. Without `verify_token` it accepts no web identities."""

    def __init__(
        self, env: Env, ring: KeyRing, limiter: RateLimiter, verify_token: VerifyToken | None
    ) -> None:
        self._env, self._ring, self._verify_token = env, ring, verify_token
        self._limiter = limiter

    async def answer(self, request: Request) -> Response:
        """Raises S3Error and Failure, for `refusal`."""
        body = await Payload(self._env, request, None).whole(FORM_MAX_BYTES)
        parameters = request.query | _form_in(body)
        action = parameters.get("Action", "")
        handlers = {
            "AssumeRole": self._assume_role,
            "AssumeRoleWithWebIdentity": self._assume_web_identity,
            "GetCallerIdentity": self._caller_identity,
        }
        if action not in handlers:
            text = f"the action {action[:60]!r} is not known here: use {', '.join(handlers)}"
            raise S3Error("InvalidAction", text)
        request.operation = action
        document = {
            f"{action}Result": await handlers[action](request, body, parameters),
            "ResponseMetadata": {"RequestId": request.id},
        }
        return _response(request, 200, f"{action}Response", document)

    async def _authenticate(self, request: Request, body: bytes) -> tuple[Signer, Identity]:
        claim = sigv4.claim_of(request, service="sts")
        if claim is None:
            text = f"{request.operation} has to be signed with an access key"
            raise S3Error("MissingAuthenticationToken", text)
        signer = await self._ring.signer(claim.access_key, session_tokens.token_of(request))
        claim = replace(claim, body_hash=hashlib.sha256(body).hexdigest())
        sigv4.check(request, claim, signer.secret, self._env.clock.wall_ns() / 1e9)
        return signer, await self._admit(request, signer)

    async def _admit(self, request: Request, signer: Signer) -> Identity:
        """Hold the request to the rates of its key and account. Its few bytes do not count."""
        identity = await self._ring.admit(signer)
        request.who = identity.name
        limits = await self._limiter.limits_of(identity.uid, identity.access_key)
        await self._limiter.admit(limits, Pace())
        return identity

    async def _caller_identity(
        self, request: Request, body: bytes, _parameters: Parameters
    ) -> dict[str, Any]:
        signer, identity = await self._authenticate(request, body)
        arn, user_id = _names_of(identity, signer.session)
        return {"Arn": arn, "UserId": user_id, "Account": canonical_id(identity.uid)}

    async def _assume_role(
        self, request: Request, body: bytes, parameters: Parameters
    ) -> dict[str, Any]:
        signer, identity = await self._authenticate(request, body)
        if signer.session is not None:
            raise S3Error("AccessDenied", "a temporary key cannot make another one: use its parent")
        now_ns = self._env.clock.wall_ns()
        context = Asked(request, identity, request.operation, "", now_ns, {}).context()
        if any(key_policies.denies(one, "sts:AssumeRole", context) for one in identity.policies):
            raise S3Error("AccessDenied", "the policy of this key denies sts:AssumeRole")
        terms = _terms_in(parameters)
        expires_ns = now_ns + (terms.duration_s or DURATION_DEFAULT_S) * 10**9
        return await self._issue(signer.stored, identity, terms, expires_ns)

    async def _assume_web_identity(
        self, request: Request, _body: bytes, parameters: Parameters
    ) -> dict[str, Any]:
        if self._verify_token is None:
            raise S3Error("NotImplemented", "this gateway knows no OpenID providers")
        terms = _terms_in(parameters)
        token = parameters.get("WebIdentityToken", "").strip()  # its file may end with a line feed
        if not token:
            raise S3Error("MissingParameter", "WebIdentityToken is missing: send an ID token")
        person = await self._verify_token(token)
        identity = await self._admit(request, Signer(person.parent.key.secret, person.parent))
        now_ns = self._env.clock.wall_ns()
        default_ns = max(person.expires_ns, now_ns + DURATION_DEFAULT_S * 10**9)
        wanted_ns = now_ns + terms.duration_s * 10**9 if terms.duration_s else default_ns
        expires_ns = min(wanted_ns, now_ns + WEB_DURATION_MAX_S * 10**9)
        return await self._issue(person.parent, identity, terms, expires_ns) | {
            "SubjectFromWebIdentityToken": person.subject,
            "Provider": person.issuer,
            "Audience": person.audience,
        }

    async def _issue(
        self, parent: StoredKey, identity: Identity, terms: _Terms, expires_ns: int
    ) -> dict[str, Any]:
        session = Session(
            parent=parent.access_key,
            expires_ns=min(expires_ns, parent.limits.expires_ns or expires_ns),
            nonce=self._env.random.token(NONCE_BYTES).hex(),
            name=terms.name,
            policy=terms.policy,
        )
        key = await self._ring.issue(session, parent.key)
        expiration = iso_time(session.expires_ns)
        made = f"made: temporary S3 key {key.access_key} ({terms.name})"
        origin.note("token", detail=f"{made} of {parent.access_key}, until {expiration}")
        arn, user_id = _names_of(identity, session)
        return {
            "Credentials": {
                "AccessKeyId": key.access_key,
                "SecretAccessKey": key.secret,
                "SessionToken": key.token,
                "Expiration": expiration,
            },
            "AssumedRoleUser": {"Arn": arn, "AssumedRoleId": user_id},
        }


def _form_in(body: bytes) -> dict[str, str]:
    try:
        fields = parse_qsl(
            body.decode(), keep_blank_values=True, errors="strict", max_num_fields=FIELDS_MAX
        )
    except ValueError:
        raise S3Error("ValidationError", f"send up to {FIELDS_MAX} parameters in UTF-8") from None
    return dict(fields)


def _terms_in(parameters: Parameters) -> _Terms:
    if any(name.startswith("PolicyArns.") for name in parameters):
        raise S3Error("ValidationError", "there are no managed policies: send the text as Policy")
    name = parameters.get("RoleSessionName") or "session"
    if not _SESSION_NAME.fullmatch(name):
        raise S3Error("ValidationError", "RoleSessionName has up to 64 letters, digits and _+=,.@-")
    duration = parameters.get("DurationSeconds", "")
    duration_s = number_in(duration) or 0
    if duration and not DURATION_MIN_S <= duration_s <= DURATION_MAX_S:
        text = f"DurationSeconds is a number from {DURATION_MIN_S} to {DURATION_MAX_S}"
        raise S3Error("ValidationError", text)
    policy = ""
    if "Policy" in parameters:
        policy = key_policies.checked(parameters["Policy"], key_policies.SESSION_MAX_BYTES)
    return _Terms(name, policy, duration_s)


def _names_of(identity: Identity, session: Session | None) -> tuple[str, str]:
    """Return the ARN and the user id. Each user is an account, as for ExpectedBucketOwner."""
    account = canonical_id(identity.uid)
    if session is not None:
        arn = f"arn:aws:sts::{account}:assumed-role/{identity.name}/{session.name}"
        return arn, replace(identity, session_name=session.name).user_id
    user = f"user/{identity.name}" if identity.uid else "root"
    return f"arn:aws:iam::{account}:{user}", account


def refusal(request: Request, error: S3Error) -> Response:
    """Return an error in the format of STS."""
    code, status = _ERRORS.get(error.code, (error.code, error.status))
    at_fault = "Sender" if status < 500 else "Receiver"
    document = {
        "Error": {"Type": at_fault, "Code": code, "Message": error.message},
        "RequestId": request.id,
    }
    response = _response(request, status, "ErrorResponse", document)
    response.headers |= error.headers
    return response


def _response(request: Request, status: int, root: str, document: dict[str, Any]) -> Response:
    headers = {
        "Content-Type": "text/xml",
        "Cache-Control": "no-store",
        "x-amzn-RequestId": request.id,
    }
    return Response(status, headers, xml.write(root, document, xmlns=NAMESPACE))
