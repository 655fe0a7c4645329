"""Limited and temporary keys at a gateway in this process. botocore signs the requests to STS."""

import json
import re
from dataclasses import dataclass
from datetime import UTC, datetime
from urllib.parse import urlencode

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from dfs.gateway.s3.auth.key_ring import Limits
from dfs.gateway.s3.auth.keys import Key
from dfs.gateway.s3.gateway import Gateway
from dfs.net.http.connection import Request, Response
from tests.gateway.s3.requests import HOST, anonymous, signed
from tests.gateway.s3.simulated import whole

OK, DENIED = "ok", "AccessDenied"


def field(response: Response, name: str) -> str:
    found = re.search(f"<{name}>(.*?)</{name}>", response.body.decode())
    assert found, response
    return found[1]


def outcome(response: Response) -> str:
    """The error's code, also of one object in DeleteObjects."""
    return field(response, "Code") if b"<Code>" in response.body else OK


def statement(action: str | list[str], *resources: str, effect: str = "Allow", **more) -> dict:
    arns = [f"arn:aws:s3:::{one}" for one in resources]
    return {"Effect": effect, "Action": action, "Resource": arns or "*", **more}


def policy_of(*statements: dict) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


@dataclass
class Holder:
    """A program with a key. Without one it signs nothing for STS."""

    gateway: Gateway
    access_key: str = ""
    secret: str = ""
    token: str = ""

    @property
    def now_s(self) -> float:
        return self.gateway.parts.env.clock.wall_ns() / 1e9

    async def begin(self, method, target, data=b"", headers=None) -> Response:
        headers = (headers or {}) | ({"x-amz-security-token": self.token} if self.token else {})
        key = self.access_key, self.secret
        return await self.gateway.answer(signed(method, target, key, self.now_s, data, headers))

    async def ask(self, *request) -> Response:
        response = await self.begin(*request)
        response.body = await whole(response)
        return response

    async def tries(self, *request) -> str:
        return outcome(await self.ask(*request))

    async def buckets(self) -> list[str]:
        return re.findall("<Name>(.*?)</Name>", (await self.ask("GET", "/")).body.decode())

    def sts_request(self, action: str, **parameters: object) -> Request:
        body = urlencode({"Action": action, **parameters}).encode()
        form = {"content-type": "application/x-www-form-urlencoded"}
        request = AWSRequest("POST", f"http://{HOST}/", form, body)
        if self.access_key:  # `add_auth` would take the real time
            auth = SigV4Auth(Credentials(self.access_key, self.secret, self.token), "sts", "any")
            now = datetime.fromtimestamp(self.now_s, UTC)
            request.context["timestamp"] = now.strftime("%Y%m%dT%H%M%SZ")
            auth._modify_request_before_signing(request)
            text = auth.string_to_sign(request, auth.canonical_request(request))
            auth._inject_signature_to_request(request, auth.signature(text, request))
        return anonymous("POST", "/", body, {n.lower(): v for n, v in request.headers.items()})

    async def sts(self, action: str = "AssumeRole", **parameters: object) -> Response:
        return await self.gateway.answer(self.sts_request(action, **parameters))

    async def assume(self, action: str = "AssumeRole", **parameters: object) -> Holder:
        response = await self.sts(action, **parameters)
        names = "AccessKeyId", "SecretAccessKey", "SessionToken"
        return Holder(self.gateway, *(field(response, name) for name in names))


async def new_key(gateway: Gateway, uid: int, **limits: object) -> Holder:
    parts = gateway.parts
    key = Key("", uid, uid, created_ns=parts.env.clock.wall_ns())
    return Holder(gateway, await parts.key_ring.create(key, Limits(**limits)), key.secret)


def set_clock_ahead(monkeypatch, gateway: Gateway, seconds: int) -> None:
    clock = gateway.parts.env.clock
    before = clock.wall_ns
    monkeypatch.setattr(clock, "wall_ns", lambda: before() + seconds * 10**9)
