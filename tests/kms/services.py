"""Two transit engines with the same interface: a fake, and Vault on loopback.

`call` is a request of the HTTP API, with the root token by default. The fake has the routes that
dfs and these tests use; `test_transit.py` compares its answers with Vault's. Vault gets none of our
environment, contacts nobody, and has the policies of the manual.
"""

import base64
import hashlib
import http.client
import json
import math
import re
import shutil
import ssl
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import trio
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from dfs.errors import Refusal
from dfs.net.http.connection import Request, Response
from dfs.net.http.server import Server
from dfs.net.kms.transit import RENEWAL
from dfs.runtime import Env
from tests.house import ROOT
from tests.support.certificates import make_certificate
from tests.support.endpoints import free_port, listens
from tests.waiting import until

MANUAL = (ROOT / "docs/operate/security.md").read_text()
POLICIES = dict(re.findall(r"```hcl\n# (\S+)\n(.*?)```", MANUAL, re.DOTALL))
SERVER, OPERATOR = "dfs-server", "dfs-operator"

Answer = tuple[int, dict[str, Any]]


class Service:
    """What an administrator of the service does."""

    root_token = unseal_key = ""

    def call(self, method: str, path: str, body: object = None, token: str = "") -> Answer:
        raise NotImplementedError

    def do(self, path: str, **body: object) -> dict[str, Any]:
        status, answer = self.call("PUT", path, body)
        assert status < 300, answer
        return answer

    def create(self, *names: str) -> None:
        for name in names:
            self.do(f"transit/keys/{name}")

    def rotate(self, name: str) -> None:
        self.do(f"transit/keys/{name}/rotate")

    def require_version(self, name: str, version: int) -> None:
        self.do(f"transit/keys/{name}/config", min_decryption_version=version)

    def token(self, policy: str, period_s: int = 86_400) -> str:
        terms = {"policies": [policy], "period": period_s, "no_default_policy": True}
        return self.do("auth/token/create", **terms)["auth"]["client_token"]

    def revoke(self, token: str) -> None:
        self.do("auth/token/revoke", token=token)

    def seal(self) -> None:
        self.do("sys/seal")

    def unseal(self) -> None:
        self.do("sys/unseal", key=self.unseal_key)

    def plain(self, wrapped: Any) -> bytes:
        answer = self.do(
            f"transit/decrypt/{wrapped.transit_key}",
            batch_input=[{"ciphertext": wrapped.ciphertext}],
        )
        return base64.b64decode(answer["data"]["batch_results"][0]["plaintext"])


@dataclass
class _Key:
    versions: list[bytes] = field(default_factory=list)
    least: int = 1


@dataclass
class _Token:
    policy: str
    period_s: float
    renewed_s: float


def _errors(status: int, *texts: str) -> Answer:
    return status, {"errors": list(texts)}


class FakeService(Service):
    """`fault` may change each answer over HTTP. `requests` has the paths that were asked for.

    Tokens end by the clock `now_s`.
    """

    root_token, unseal_key = "hvs.fake-root-token", "unseal"

    def __init__(self) -> None:
        self.keys: dict[str, _Key] = {}
        self.is_sealed = False
        self.requests: list[str] = []
        self.fault: Callable[[Request, Answer], Answer] = lambda _request, answer: answer
        self.now_s: Callable[[], float] = lambda: 0.0
        self._tokens = {self.root_token: _Token("root", math.inf, 0.0)}
        self._drawn = 0

    async def run(self, address: str, env: Env, *, task_status=trio.TASK_STATUS_IGNORED) -> None:
        await _Server(env, self).run(address, task_status=task_status)

    def _draw(self, length_bytes: int) -> bytes:
        self._drawn += 1
        return hashlib.sha256(b"%d" % self._drawn).digest()[:length_bytes]

    def call(self, method: str, path: str, body: Any = None, token: str = "") -> Answer:
        if path == "sys/unseal":
            self.is_sealed = False
            return 200, {}
        if self.is_sealed:
            return _errors(503, "Vault is sealed")
        known = self._tokens.get(token or self.root_token)
        if known is None or self.now_s() > known.renewed_s + known.period_s:
            return _errors(403, "2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n")
        if not self._allows(known.policy, method, path):
            return _errors(403, "1 error occurred:\n\t* permission denied\n\n")
        if path.startswith("transit/"):
            return self._transit(method, body, *path.split("/")[1:])
        if path == RENEWAL and known.policy == "root":
            return _errors(400, "invalid lease ID")
        if path == RENEWAL:
            known.renewed_s = self.now_s()
            return 200, {}
        return self._administer(path, body)

    def _allows(self, policy: str, method: str, path: str) -> bool:
        if policy == "root":
            return True
        needed = "read" if method == "GET" else "update"
        if "/encrypt/" in path and path.rpartition("/")[2] not in self.keys:
            needed = "create"
        rules = re.findall(r'path "(.*?)".*\["(\w+)"\]', POLICIES[policy])
        return any(
            re.fullmatch(pattern.replace("+", "[^/]+").replace("*", ".*"), path)
            for pattern, capability in rules
            if capability == needed
        )

    def _administer(self, path: str, body: Any) -> Answer:
        if path == "auth/token/create":
            token = f"hvs.{self._draw(12).hex()}"
            self._tokens[token] = _Token(*body["policies"], body["period"], self.now_s())
            return 200, {"auth": {"client_token": token}}
        if path == "auth/token/revoke":
            del self._tokens[body["token"]]
        elif path == "sys/seal":
            self.is_sealed = True
        else:
            return _errors(404, f'no handler for route "{path}". route entry not found.')
        return 204, {}

    def _transit(self, method: str, body: Any, route: str, name: str, verb: str = "") -> Answer:
        if name not in self.keys and method == "PUT" and route != "decrypt" and not verb:
            self.keys[name] = _Key([self._draw(32)])
        key = self.keys.get(name)
        if key is None and method == "GET":
            return _errors(404)
        if key is None:
            return _errors(400, "key not found" if verb else "encryption key not found")
        if route == "encrypt":
            nonce = self._draw(12)
            data = AESGCM(key.versions[-1]).encrypt(nonce, base64.b64decode(body["plaintext"]), b"")
            text = f"vault:v{len(key.versions)}:{base64.b64encode(nonce + data).decode()}"
            return 200, {"data": {"ciphertext": text}}
        if route == "decrypt":
            results = [_decrypted(key, one["ciphertext"]) for one in body["batch_input"]]
            status = 400 if any("error" in one for one in results) else 200
            return status, {"data": {"batch_results": results}}
        if verb == "rotate":
            key.versions.append(self._draw(32))
        elif verb == "config":
            key.least = body["min_decryption_version"]
        return 200, {"data": {"latest_version": len(key.versions)}}


def _decrypted(key: _Key, ciphertext: str) -> dict[str, str]:
    _, version, encoded = ciphertext.split(":")
    number, data = int(version[1:]), base64.b64decode(encoded)
    if number > len(key.versions):
        error = "invalid ciphertext: version is too new"
    elif number < key.least:
        error = "ciphertext or signature version is disallowed by policy (too old)"
    else:
        try:
            plain = AESGCM(key.versions[number - 1]).decrypt(data[:12], data[12:], b"")
            return {"plaintext": base64.b64encode(plain).decode()}
        except InvalidTag:
            error = "cipher: message authentication failed"
    return {"plaintext": "", "error": error}


class _Server(Server):
    def __init__(self, env: Env, service: FakeService) -> None:
        super().__init__(env)
        self._service = service

    async def _answer(self, request: Request) -> Response:
        body = b""
        try:
            while piece := await request.body.read():
                body += piece
        except Refusal as error:
            raise ConnectionResetError("the asking server has stopped") from error
        path, token = request.path.removeprefix("/v1/"), request.headers["x-vault-token"]
        self._service.requests.append(path)
        answer = self._service.call(request.method, path, json.loads(body or b"{}"), token)
        status, document = self._service.fault(request, answer)
        return Response(status, body=json.dumps(document).encode())


class Vault(Service):
    """One server with TLS. It can be killed, and starts again sealed."""

    def __init__(self, directory: Path) -> None:
        program = shutil.which("vault")
        if program is None:
            pytest.skip("vault is not installed")
        directory.mkdir()
        self._directory, self._port = directory, free_port()
        self.address, self.ca_file = f"https://127.0.0.1:{self._port}", directory / "chain"
        make_certificate(self.ca_file, directory / "key")
        listener = {"address": f"127.0.0.1:{self._port}", "tls_cert_file": str(self.ca_file)}
        settings = {
            "storage": {"file": {"path": str(directory / "data")}},
            "listener": {"tcp": listener | {"tls_key_file": str(directory / "key")}},
            "disable_mlock": True,
            "disable_clustering": True,
            "api_addr": self.address,
        }
        (directory / "vault.json").write_text(json.dumps(settings))
        self._command = [program, "server", "-config", str(directory / "vault.json")]
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with (self._directory / "log").open("ab") as log:
            home = {"HOME": str(self._directory), "PATH": "/usr/bin:/bin"}
            process = self._process = subprocess.Popen(
                self._command, stdout=log, stderr=log, env=home
            )
        until(lambda: process.poll() is not None or listens(self._port))
        assert process.poll() is None, (self._directory / "log").read_text()

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def initialize(self) -> None:
        made = self.do("sys/init", secret_shares=1, secret_threshold=1)
        self.root_token, [self.unseal_key] = made["root_token"], made["keys"]
        self.unseal()
        self.do("sys/mounts/transit", type="transit")
        for name, policy in POLICIES.items():
            self.do(f"sys/policies/acl/{name}", policy=policy)

    def call(self, method: str, path: str, body: object = None, token: str = "") -> Answer:
        context = ssl.create_default_context(cafile=self.ca_file)
        connection = http.client.HTTPSConnection("127.0.0.1", self._port, context=context)
        with closing(connection):
            headers = {"X-Vault-Token": token or self.root_token}
            connection.request(method, f"/v1/{path}", body and json.dumps(body), headers)
            answer = connection.getresponse()
            return answer.status, json.loads(answer.read() or b"{}")


@contextmanager
def running_vault(directory: Path) -> Iterator[Vault]:
    vault = Vault(directory)
    try:
        vault.start()
        vault.initialize()
        yield vault
    finally:
        vault.kill()
