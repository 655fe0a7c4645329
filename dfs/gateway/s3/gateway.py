"""Answers S3 requests: authenticates them, finds their operation, and calls its handler.

Between requests a gateway keeps only caches, and its own counts for rate limits. So any number of
gateways can serve a cluster, and each of them any request.
"""

import logging

from dfs.client import Client, origin
from dfs.client.shards.isolation import one_request
from dfs.daemon.memory_budget import OverloadedError
from dfs.errors import Failure
from dfs.files.audit.events import EventSender
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.common.cache_limit import CacheLimits
from dfs.gateway.common.mirror import must_be_current, unless_behind
from dfs.gateway.common.rates import Pace
from dfs.gateway.common.revocation import TransferGuard
from dfs.gateway.s3 import xml
from dfs.gateway.s3.api import caching, cors, routing, sts, unsupported
from dfs.gateway.s3.api.call import Call, Parts
from dfs.gateway.s3.api.payload import Payload
from dfs.gateway.s3.auth import session_tokens, sigv2, sigv4
from dfs.gateway.s3.auth.keys import ANYBODY, Identity, Keys
from dfs.gateway.s3.auth.policy_warnings import PolicyWarnings
from dfs.gateway.s3.auth.sigv4 import ChunkSigner
from dfs.gateway.s3.errors import S3Error, of_failure
from dfs.gateway.s3.meter import GatewayMeter
from dfs.gateway.s3.store import non_utf8_keys
from dfs.gateway.s3.store.buckets import Buckets
from dfs.gateway.s3.store.cipher import Secret
from dfs.gateway.s3.store.documents import Documents
from dfs.gateway.s3.store.notifications import Notices
from dfs.gateway.s3.store.objects import Objects
from dfs.gateway.s3.store.uploads import Uploads
from dfs.gateway.s3.store.versions import Versions
from dfs.gateway.s3.times import http_time
from dfs.net.http.connection import Request, Response
from dfs.runtime import Env

log = logging.getLogger(__name__)

ID_BYTES = 8
_OF_SETTINGS = ("CreateBucket", "DeleteBucket", "PutBucket", "PutPublic", "DeletePublic")
# Refusals for the audit trail, although their status is 400.
_OF_TOKENS = ("ExpiredToken", "ExpiredTokenException", "InvalidIdentityToken", "InvalidToken")
_IN_URLS = (
    "x-amz-meta-",
    "x-amz-acl",
    "x-amz-grant-",
    "x-amz-tagging",
    "x-amz-server-side-encryption",
    "x-amz-object-lock-",
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
    "x-amz-bypass-governance-retention",
)

# Operations on an existing object; also PutObjectAcl and the like.
_OF_WHAT_IS_THERE = ("GetObject", "HeadObject", "DeleteObject", "PutObject")


class Gateway:
    """One gateway with an open client. A host below one of the `domains` names a bucket."""

    def __init__(
        self,
        env: Env,
        client: Client,
        domains: tuple[str, ...] = (),
        verify_token: sts.VerifyToken | None = None,
        machine: Machine | None = None,
    ) -> None:
        self._env, self._client, self._domains = env, client, domains
        buckets, objects = Buckets(env, client), Objects(env, client)
        uploads = Uploads(env, client, buckets, objects)
        versions = Versions(env, client, buckets, objects)
        secrets = Documents(env, client, Secret, "state")
        keys = Keys(
            env, client, Accounts(env, client, machine) if machine and machine.rules else None
        )
        notices, warnings = Notices(env, client), PolicyWarnings(env.name)
        self._events = EventSender(client, "s3 gateway")
        self.parts = Parts(
            env, keys, buckets, objects, uploads, versions, secrets, notices, warnings
        )
        self._sts = sts.TokenService(
            env, self.parts.key_ring, self.parts.rate_limiter, verify_token
        )
        self._cache_limits = CacheLimits(env, client)
        self.meter = GatewayMeter()
        self._no_payload = Payload.none(env)

    async def answer(self, request: Request) -> Response:
        """Answer a request. Errors become answers, too."""
        request.id = self._env.random.token(ID_BYTES).hex().upper()
        began = self._env.clock.monotonic()
        with one_request():
            operation, response = await self._dispatch(request)
        response.headers |= stamps(request.id, http_time(self._env.clock.wall_ns()))
        self.meter.answered(operation, response.status, self._env.clock.monotonic() - began)
        return response

    async def _dispatch(self, request: Request) -> tuple[str, Response]:
        """The operation and its answer."""
        if (person := self._events.origin_of(request.address)) is None:
            return await self._respond(request)
        with origin.working_for(person):
            operation, response = await self._respond(request)
            if response.status == 403:
                origin.note("refused", detail=f"403 {operation} {request.raw_path}")
            elif response.status < 300 and operation.startswith(_OF_SETTINGS):
                origin.note("bucket", detail=f"{operation} {request.raw_path}")
        await self._events.send(person)
        return operation, response

    async def _respond(self, request: Request) -> tuple[str, Response]:
        operation, refusal = "?", _refusal
        begun: Call | None = None
        limit_s: int | None = None
        try:
            must_be_current(self._client)
            bucket, key = routing.place_of(request, self._domains)
            if request.method == "OPTIONS":
                response = await self._preflight(request, bucket)
            elif not bucket and sts.is_meant(request):
                operation, refusal = "STS", sts.refusal
                response = await self._sts.answer(request)
            else:
                if "origin" in request.headers:
                    request.for_pages = await self._for_pages(request, bucket)
                operation, handler = routing.operation_of(request, bucket, key)
                unsupported.refuse(request, operation)
                if caching.may_be_public(request, operation):
                    limit_s = await self._cache_limits.seconds()
                guard = TransferGuard(self._env, lambda: call.is_still_allowed())
                guard.guard_request(request)  # before the call takes the body
                call: Call = await self._call(request, operation, bucket, key)
                begun = call
                response = await unless_behind(self._client, handler(call))
                response = guard.guard_response(call.pace.apply_to_response(response))
        except S3Error as error:
            response = refusal(request, error)
            if response.status == 400 and error.code in _OF_TOKENS:
                origin.note("refused", detail=f"{error.code} {operation} {request.raw_path}")
        except Failure as failure:
            level = logging.WARNING if isinstance(failure, OverloadedError) else logging.INFO
            log.log(level, "%s: %s %s: %s", self._env.name, request.method, request.path, failure)
            response = refusal(request, of_failure(failure))
        except OSError:
            raise  # the client has disconnected
        except Exception:  # a bug in one answer must not end the others
            log.exception("%s: answering %s %s", self._env.name, request.method, request.raw_path)
            response = refusal(request, S3Error("InternalError", "this program failed to answer"))
        response.headers = request.for_pages | response.headers
        caching.mark(request, begun, response, limit_s)
        return operation, response

    async def _call(self, request: Request, operation: str, bucket: str, key: str) -> Call:
        identity, signer = await self.identify(request)
        request.who, request.operation = identity.name or "-", operation
        has_body, files = request.method in ("PUT", "POST"), self.parts.objects.files(identity)
        pace = Pace()
        pace.apply_to_request(request)
        payload = Payload(self._env, request, signer) if has_body else self._no_payload
        call = Call(
            self.parts, request, identity, operation, bucket, key, payload, files, pace=pace
        )
        await call.keep_rates()
        if bucket and operation != "CreateBucket":
            await call.open_bucket()
        if operation.startswith(_OF_WHAT_IS_THERE) and operation != "PutObject":
            call.key = await non_utf8_keys.meant(call.files, call.bucket, key)
        return call

    async def identify(self, request: Request) -> tuple[Identity, ChunkSigner | None]:
        """The user who has signed the request. Raises S3Error."""
        now_s = self._env.clock.wall_ns() / 1e9
        ring, token = self.parts.key_ring, session_tokens.token_of(request)
        older = sigv2.claim_of(request)
        if older is not None:
            key = await ring.signer(older.access_key, token)
            bucket, _ = routing.place_of(request, self._domains)
            named_by_host = bucket if routing.is_in_host(request, self._domains) else ""
            sigv2.check(request, older, key.secret, named_by_host, now_s)
            return await ring.admit(key), None
        claim = sigv4.claim_of(request)
        if claim is None:
            return ANYBODY, None
        key = await ring.signer(claim.access_key, token)
        sigv4.check(request, claim, key.secret, now_s)
        if claim.expires_s is not None:
            _take_from_url(request)
        else:  # without this header the signature covers an empty body
            request.headers.setdefault("x-amz-content-sha256", sigv4.EMPTY_HASH)
        body = request.headers.get("x-amz-content-sha256")
        is_signed = body in (sigv4.SIGNED_CHUNKS, sigv4.SIGNED_CHUNKS_TRAILER)
        signer = ChunkSigner(claim, key.secret) if is_signed else None
        return await ring.admit(key), signer

    # -- pages from other origins

    async def _preflight(self, request: Request, name: str) -> Response:
        """Answer a browser that asks whether a page may do something."""
        method = request.headers.get("access-control-request-method", "")
        if not request.headers.get("origin") or not method:
            text = "Insufficient information. Origin request header needed"
            raise S3Error("InvalidRequest", text)
        bucket = await self.parts.buckets.find(name)
        wanted = request.headers.get("access-control-request-headers", "")
        headers = cors.allowed(bucket, request, method, wanted)
        if not headers:
            raise S3Error("AccessDenied", "This CORS request is not allowed")
        return Response(200, headers)

    async def _for_pages(self, request: Request, name: str) -> dict[str, str]:
        """The headers that let a page from another origin read the answer, even if it is an error.

        They depend only on the bucket's rules. So a page can read, for example, that its URL has
        expired.
        """
        if not name or not request.headers.get("origin"):
            return {}
        try:
            bucket = await self.parts.buckets.find(name)
        except S3Error, Failure:
            return {}  # no such bucket, or not yet; the operation itself finds out
        method = request.headers.get("access-control-request-method") or request.method
        return cors.allowed(bucket, request, method)


def stamps(id_: str, date: str) -> dict[str, str]:
    """The headers that end every response: the request's id, the time and the server."""
    return {"x-amz-request-id": id_, "x-amz-id-2": id_, "Date": date, "Server": "dfs"}


def _take_from_url(request: Request) -> None:
    """Take headers from the URL. Some programs describe the object there when they sign a URL."""
    for name, value in request.query.items():
        if name.lower().startswith(_IN_URLS):
            request.headers.setdefault(name.lower(), value)


def _refusal(request: Request, error: S3Error) -> Response:
    if error.status == 304:
        return Response(304, error.headers)
    document = {
        "Code": error.code,
        "Message": error.message,
        "Resource": request.path,
        "RequestId": request.id,
    }
    headers = {"Content-Type": "application/xml"} | error.headers
    return Response(error.status, headers, xml.write("Error", document, namespace=False))
