"""An OpenID provider on loopback that can be told to lie, and logins through it."""

import base64
import hashlib
import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl, urlsplit

import pytest
from joserfc import jwt
from joserfc.jwk import ECKey, OctKey

from dfs.gateway.identity.providers import Provider
from tests.gateway.web.site import Answer, Site, User


class Idp(HTTPServer):
    """`claims` go into its next tokens, which `signer` signs. It publishes `key`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.key = self.signer = ECKey.generate_key(parameters={"kid": "1"})
        self.claims, self.asked, self.now_s = {}, {}, 0
        self.refuses = self.is_away = False
        self.described, self.answers = {}, {}  # more of its description; answers by path

    def answer(self, path: str, form: dict[str, str], authorization: str) -> tuple[int, dict]:
        if self.is_away:
            return 503, {}
        if path in self.answers:
            return self.answers[path]
        if path == "/keys":
            return 200, {"keys": [self.key.as_dict(private=False)]}
        if path != "/token":
            ends = {
                "authorization_endpoint": "/in",
                "token_endpoint": "/token",
                "jwks_uri": "/keys",
            }
            urls = {name: self.url + end for name, end in ends.items()}
            return 200, {"issuer": self.url} | urls | self.described
        assert authorization == f"Basic {base64.b64encode(b'dfs:sesame').decode()}"
        digest = hashlib.sha256(form.get("code_verifier", "").encode()).digest()
        is_proven = base64.urlsafe_b64encode(digest).decode()[:-1] == self.asked["code_challenge"]
        if self.refuses or not (is_proven or form.get("refresh_token") == "again"):
            return 400, {"error": "invalid_grant"}
        claims = {
            "iss": self.url,
            "aud": "dfs",
            "sub": "17",
            "exp": self.now_s + 600,
            "nonce": self.asked["nonce"],
        }
        head = {
            "alg": "HS256" if isinstance(self.signer, OctKey) else "ES256",
            "kid": self.signer.kid,
        }
        return 200, {
            "id_token": jwt.encode(head, claims | self.claims, self.signer),
            "refresh_token": "again",
        }


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()))
        status, answer = self.server.answer(self.path, form, self.headers["Authorization"])
        if self.path == "/keys" and "application/jwk-set+json" not in self.headers["Accept"]:
            status = 406  # as Kubernetes does
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    do_POST = do_GET

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def idp() -> Iterator[Idp]:
    with Idp() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


async def add(site: Site, idp: Idp, **how: object) -> None:
    provider = Provider("work", idp.url, "dfs", "sesame", **{"creates": True} | how)
    await site.gateways[0].parts.identities.providers.documents.put("work", lambda _: provider)


def cookie(answer: Answer) -> str:
    return answer.headers["Set-Cookie"].partition(";")[0]


async def come_back(site: Site, idp: Idp, url: str, cookies: str, more: str = "") -> Answer:
    """The browser comes back to the other gateway."""
    idp.asked, idp.now_s = dict(parse_qsl(urlsplit(url).query)), site.mount.now_ns() // 10**9
    back = f"/login/with/work/back?code=c&state={idp.asked['state']}{more}"
    return await site.stranger(1).ask("GET", back, cookie=cookies)


async def log_in(site: Site, idp: Idp, begin: str = "", more: str = "") -> Answer:
    away = await site.stranger().ask("GET", f"/login/with/work{begin}")
    return await come_back(site, idp, away.headers["Location"], cookie(away), more)


async def browser(site: Site, idp: Idp) -> User:
    answer = await log_in(site, idp)
    assert answer.status == 303, answer
    return User(site.gateways[0], {"cookie": cookie(answer), "sec-fetch-site": "same-origin"})
