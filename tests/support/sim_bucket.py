"""An outside S3 bucket for simulated clusters: objects in a dictionary, and faults to switch on.

    outside = SimBucket()
    await world.start(NODE, outside.run)
    bucket = Bucket(env, "cold", SETTINGS)
    outside.faults.extend([throttle, cut_answer])   # one for each of the next requests
    outside.fault = fail                            # for all requests after those; None: no fault

It checks signatures and checksums, but not the time of a signature. The world makes it unreachable
(`crash`, `isolate`, `silence`); the objects outlast `crash` and `restart`.
"""

import base64
import hashlib
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from urllib.parse import quote_plus

import trio

from chunkserver.packs.bucket import BucketSettings
from dfs.errors import Refusal
from dfs.gateway.s3 import xml
from dfs.gateway.s3.auth import sigv4
from dfs.net.http.connection import Request, Response
from dfs.net.http.ranges import byte_range
from dfs.net.http.server import Server
from dfs.runtime import Env

NODE, ADDRESS = "outside", "outside:9000"
SETTINGS = BucketSettings(f"http://{ADDRESS}", "cold", "access", "very-secret", prefix="dfs/")
SETTINGS_FILE = "".join(
    f'{name} = "{getattr(SETTINGS, name)}"\n'
    for name in ("endpoint", "bucket", "access_key", "secret_key", "prefix")
).encode()

Serve = Callable[[], Awaitable[Response]]  # carries the request out
Fault = Callable[[Request, Serve], Awaitable[Response]]


def error(status: int, code: str, message: str = "") -> Response:
    return Response(status, body=xml.write("Error", {"Code": code, "Message": message}))


def answering(response: Response) -> Fault:
    """The fault of giving this answer, and doing nothing."""

    async def fault(request: Request, serve: Serve) -> Response:
        return replace(response)

    return fault


fail = answering(error(500, "InternalError"))
throttle = answering(error(503, "SlowDown", "Please reduce your request rate."))


async def cut_request(request: Request, serve: Serve) -> Response:
    """The connection ends, and nothing is done."""
    raise OSError("cut")


async def lose_answer(request: Request, serve: Serve) -> Response:
    """The request is carried out, and then the connection ends."""
    await serve()
    raise OSError("cut")


async def cut_answer(request: Request, serve: Serve) -> Response:
    """The request is carried out, and the connection ends in the middle of the answer."""
    whole = await serve()
    if not whole.body:
        raise OSError("cut")

    async def half():
        yield whole.body[: len(whole.body) // 2]
        raise OSError("cut")

    return Response(whole.status, whole.headers, pieces=half(), length_bytes=len(whole.body))


async def ignore_range(request: Request, serve: Serve) -> Response:
    request.headers.pop("range", None)
    return await serve()


def denying(is_denied: Callable[[Request], bool]) -> Fault:
    """The fault of a key that lacks the permission for some requests."""

    async def fault(request: Request, serve: Serve) -> Response:
        return error(403, "AccessDenied") if is_denied(request) else await serve()

    return fault


FAULTS = (fail, throttle, cut_request, lose_answer, cut_answer)  # those that may pass


class SimBucket:
    """The bucket and its server. The keys of `objects` include the prefix."""

    def __init__(self, settings: BucketSettings = SETTINGS, page_keys: int = 3) -> None:
        self.settings, self.page_keys = settings, page_keys
        self.objects: dict[str, bytes] = {}
        self.faults: deque[Fault] = deque()
        self.fault: Fault | None = None
        self.requests = 0
        self.keeps_versions = False
        self.hidden: dict[tuple[str, str], bytes | None] = {}  # by key and version; None: a marker
        self.archived: set[str] = set()

    async def run(self, env: Env, *, task_status=trio.TASK_STATUS_IGNORED) -> None:
        address = self.settings.endpoint.removeprefix("http://")
        await _Server(env, self).run(address, task_status=task_status)

    async def answer(self, request: Request) -> Response:
        self.requests += 1
        fault = self.faults.popleft() if self.faults else self.fault
        serve = partial(self._serve, request)
        return await (fault(request, serve) if fault else serve())

    async def _serve(self, request: Request) -> Response:
        bucket, _, key = request.path[1:].partition("/")
        if not self.settings.path_style:
            bucket, key = request.headers["host"].partition(".")[0], request.path[1:]
        if refusal := self._denial(request):
            return refusal
        if bucket != self.settings.bucket:
            return error(404, "NoSuchBucket")
        if request.method == "PUT":
            return await self._put(request, key)
        if request.method == "DELETE":
            return self._delete(key, request.query.get("versionId", ""))
        if "versions" in request.query:
            return self._list_versions(request.query["prefix"])
        return self._get(request, key) if key else self._list(request)

    def _hide(self, key: str) -> None:
        if self.keeps_versions and key in self.objects:
            self.hidden[key, f"old+{self.requests}"] = self.objects.pop(key)

    def _delete(self, key: str, version: str) -> Response:
        if self.keeps_versions and not version:
            self._hide(key)
            self.hidden[key, f"marker+{self.requests}"] = None
            return Response(204, {"x-amz-delete-marker": "true"})
        if version in ("", "current"):
            self.objects.pop(key, None)
        self.hidden.pop((key, version), None)
        return Response(204)

    def _list_versions(self, prefix: str) -> Response:
        current = "current" if self.keeps_versions else "null"
        every = self.hidden | {(key, current): data for key, data in self.objects.items()}
        found = sorted(name for name in every if name[0].startswith(prefix))
        listing = {"EncodingType": "url", "IsTruncated": len(found) > self.page_keys}
        for key, version in found[: self.page_keys]:
            kind = "DeleteMarker" if every[key, version] is None else "Version"
            listing.setdefault(kind, []).append({"Key": quote_plus(key), "VersionId": version})
        return Response(200, body=xml.write("ListVersionsResult", listing))

    def _denial(self, request: Request) -> Response | None:
        claim = sigv4.claim_of(request)
        if claim is None or claim.access_key != self.settings.access_key:
            return error(403, "InvalidAccessKeyId")
        if claim.scope.split("/")[1] != self.settings.region:
            return error(400, "AuthorizationHeaderMalformed")
        if claim.signature != sigv4.signature_of(request, claim, self.settings.secret_key):
            return error(403, "SignatureDoesNotMatch")
        return None

    async def _put(self, request: Request, key: str) -> Response:
        data = bytearray()
        while piece := await request.body.read():
            data += piece
        digest = hashlib.sha256(data).hexdigest()
        if digest != request.headers["x-amz-content-sha256"]:
            return error(400, "XAmzContentSHA256Mismatch")
        if (
            request.headers.get("content-md5")
            != base64.b64encode(hashlib.md5(data).digest()).decode()
        ):
            return error(400, "InvalidRequest", "Object Lock needs Content-MD5")
        self._hide(key)
        self.objects[key] = bytes(data)
        return Response(200, {"ETag": f'"{digest[:32]}"'})

    def _get(self, request: Request, key: str) -> Response:
        data = self.objects.get(key)
        if data is None:
            return error(404, "NoSuchKey")
        if key in self.archived:
            return error(403, "InvalidObjectState")
        wanted = byte_range(request.headers.get("range", ""), len(data))
        if wanted is None:
            return Response(200, body=data)
        start, stop = wanted
        if start >= len(data):
            return error(416, "InvalidRange")
        told = {"Content-Range": f"bytes {start}-{stop - 1}/{len(data)}"}
        return Response(206, told, data[start:stop])

    def _list(self, request: Request) -> Response:
        prefix, after = request.query["prefix"], request.query.get("continuation-token", "")
        keys = sorted(key for key in self.objects if key.startswith(prefix) and key > after)
        page, goes_on = keys[: self.page_keys], len(keys) > self.page_keys
        listing = {
            "EncodingType": "url",
            "IsTruncated": goes_on,
            "NextContinuationToken": page[-1] if goes_on else None,
            "Contents": [
                {
                    "Key": quote_plus(key),
                    "Size": len(self.objects[key]),
                    "StorageClass": "GLACIER" if key in self.archived else "STANDARD",
                }
                for key in page
            ],
        }
        return Response(200, body=xml.write("ListBucketResult", listing))


class _Server(Server):
    def __init__(self, env: Env, bucket: SimBucket) -> None:
        super().__init__(env)
        self._bucket = bucket

    async def _answer(self, request: Request) -> Response:
        try:
            return await self._bucket.answer(request)
        except Refusal as refusal:
            return self._refused(refusal)

    def _refused(self, refusal: Refusal) -> Response:
        return error(400, refusal.code, refusal.message)
