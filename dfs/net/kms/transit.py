"""Requests to the transit engine of Vault or OpenBao, and what their answers mean.

    GET /v1/MOUNT/keys/NAME            the newest version of a transit key
    PUT /v1/MOUNT/keys/NAME/rotate     adds a version
    PUT /v1/MOUNT/encrypt/NAME         wraps a key with the newest version
    PUT /v1/MOUNT/decrypt/NAME         unwraps keys; servers need only this one
    PUT /v1/auth/token/renew-self      extends the life of a server's token

Every error is a `Failure` of one line: UNAVAILABLE for what may pass, and CONFIG for what an
operator has to change. No error quotes an answer, which could contain a key or the token (K6).
Redirects are not followed.
"""

import base64
import ssl
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial

import msgspec

from dfs.errors import Code, Failure
from dfs.net.http import authorities
from dfs.net.http.client import HttpClient
from dfs.net.kms.settings import KmsSettings, read_settings, read_token
from dfs.net.kms.wrapped import FORMAT, TRANSIT_KEY, TRANSIT_KEY_RULE, WrappedKey
from dfs.rules.chunk.segments import key_digest
from dfs.runtime import Env

BATCH_KEYS = 100  # unwrapped by one request
ANSWER_BYTES = 4 << 20
RENEWAL = "auth/token/renew-self"

# A part of the service's error text, and what we say instead.
_REFUSALS = (
    ("no handler for route", "has no transit engine at {mount}/: check `mount`"),
    ("key not found", "has no transit key {name}: check the name, or restore the key there"),
    ("too old", "refuses an old version of {name}: lower its min_decryption_version, and rewrap"),
    ("too new", "lacks a new version of {name}: restore its newest backup there"),
    ("authentication failed", "has another key {name} than the one that has wrapped this key"),
    ("not supported for key type", "cannot wrap with {name}: use a key of the type aes256-gcm96"),
    ("derivation", "cannot wrap with {name}: use a key without `derived`"),
)


class _Result(msgspec.Struct):
    plaintext: bytes = b""
    error: str = ""


class _Data(msgspec.Struct):
    latest_version: int = 0
    ciphertext: str = ""
    batch_results: tuple[_Result, ...] = ()


class _Answer(msgspec.Struct):
    data: _Data | None = None
    errors: tuple[str, ...] | None = None


@asynccontextmanager
async def open_transit(
    env: Env,
    path: str,
    token_file: str = "",
    on_settings: Callable[[KmsSettings], None] = lambda _: None,
) -> AsyncIterator[Transit]:
    """Read the settings at `path` and the token, which an agent may have replaced. Raises Failure.

    `token_file` is used instead of the one in the settings. `on_settings` gets valid settings even
    if the token cannot be read.
    """
    settings = await env.run_blocking(partial(read_settings, env, path), "kms")
    on_settings(settings)
    token_file = token_file or settings.token_file
    token = await env.run_blocking(partial(read_token, env, token_file), "kms")
    transit = Transit(env, settings, token)
    try:
        yield transit
    finally:
        transit.close()


class Transit:
    """The service, as one token sees it."""

    def __init__(self, env: Env, settings: KmsSettings, token: str) -> None:
        self._clock, self.settings = env.clock, settings
        is_secure, host, port = settings.origin
        trusted = partial(authorities.client_context, settings.ca_file) if is_secure else None
        self._http = HttpClient(env, host, port, trusted)
        self._name = f"the key management service at {host}:{port}"
        self._headers = {"host": f"{host}:{port}", "x-vault-token": token}
        self._headers["x-vault-request"] = "true"  # Vault Proxy may demand it
        if settings.namespace:
            self._headers["x-vault-namespace"] = settings.namespace

    def close(self) -> None:
        self._http.close()

    async def newest_version(self, name: str) -> int:
        """Raises Failure, also if there is no such transit key."""
        version = (await self._ask("GET", "keys/{name}", name)).latest_version
        if not version:
            raise self._nonsense()
        return version

    async def rotate(self, name: str) -> None:
        await self._ask("PUT", "keys/{name}/rotate", name, {})

    async def renew_token(self) -> None:
        """Raises Failure, also for a kind of token that cannot be renewed."""
        status, answer = await self._request("PUT", RENEWAL, {})
        if status == 400:
            text = "cannot renew this kind of token: use a periodic one, or let an agent replace it"
            raise Failure(Code.CONFIG, f"{self._name} {text}")
        if status not in (200, 204):
            raise self._error(status, answer.errors, "the token", RENEWAL)

    async def wrap(self, name: str, key: bytes) -> WrappedKey:
        """Return the key in a form that the service has already unwrapped once (K1)."""
        await self.newest_version(name)  # `encrypt` would create a key whose name is mistyped (K5)
        request = {"plaintext": base64.b64encode(key).decode()}
        ciphertext = (await self._ask("PUT", "encrypt/{name}", name, request)).ciphertext
        wrapped = WrappedKey(FORMAT, name, ciphertext, key_digest(key).hex())
        if wrapped.defect:
            raise self._nonsense()
        await self.unwrap(wrapped)
        return wrapped

    async def unwrap(self, wrapped: WrappedKey) -> bytes:
        [result] = await self.unwrap_all([wrapped])
        if isinstance(result, Failure):
            raise result
        return result

    async def unwrap_all(self, keys: Sequence[WrappedKey]) -> list[bytes | Failure]:
        """Return each plain key, or why it is refused. Raises Failure if the service is away."""
        results: dict[WrappedKey, bytes | Failure] = {}
        by_name: dict[str, list[WrappedKey]] = {}
        for key in keys:
            if key.defect:
                results[key] = Failure(Code.CONFIG, key.defect)
            else:
                by_name.setdefault(key.transit_key, []).append(key)
        for name, same in by_name.items():
            for at in range(0, len(same), BATCH_KEYS):
                batch = same[at : at + BATCH_KEYS]
                results.update(zip(batch, await self._decrypt(name, batch), strict=True))
        return [results[key] for key in keys]

    async def _decrypt(self, name: str, keys: Sequence[WrappedKey]) -> list[bytes | Failure]:
        request = {"batch_input": [{"ciphertext": key.ciphertext} for key in keys]}
        try:
            results = (await self._ask("PUT", "decrypt/{name}", name, request)).batch_results
        except Failure as failure:
            if failure.retryable:
                raise
            return [failure] * len(keys)
        if len(results) != len(keys):
            raise self._nonsense()
        return [self._checked(*pair) for pair in zip(keys, results, strict=True)]

    def _checked(self, wrapped: WrappedKey, result: _Result) -> bytes | Failure:
        if result.error:
            return self._refusal(wrapped.transit_key, result.error)
        if not wrapped.is_of(result.plaintext):
            return Failure(Code.CONFIG, f"{self._name} returns another key than was wrapped")
        return result.plaintext

    # -- HTTP

    async def _ask(self, method: str, route: str, name: str, request: object = None) -> _Data:
        if not TRANSIT_KEY.fullmatch(name):
            text = f"{name[:80]!r} cannot be the name of a transit key: {TRANSIT_KEY_RULE}"
            raise Failure(Code.CONFIG, text)
        path = f"{self.settings.mount}/{route.format(name=name)}"
        status, answer = await self._request(method, path, request)
        data = answer.data or _Data()
        if status in (200, 204) or data.batch_results:  # one key that fails decides the status
            return data
        raise self._error(status, answer.errors, name, path)

    async def _request(self, method: str, path: str, request: object) -> tuple[int, _Answer]:
        body = b"" if request is None else msgspec.json.encode(request)
        status, content = await self._exchange(method, f"/v1/{path}", body)
        try:
            return status, msgspec.json.decode(content or b"{}", type=_Answer)
        except ValueError, RecursionError, msgspec.MsgspecError:
            return status, _Answer()

    async def _exchange(self, method: str, target: str, body: bytes) -> tuple[int, bytes]:
        why = "no answer in time"
        with self._clock.move_on_after(self.settings.timeout_s):
            try:
                answer = await self._http.exchange(
                    method, target, lambda: self._headers, body, ANSWER_BYTES
                )
                return answer.status, answer.body
            except ssl.SSLCertVerificationError as error:
                why = f"its certificate is not accepted ({error.verify_message}); check `ca_file`"
            except OSError as error:
                why = error.strerror or str(error)
        raise Failure(Code.UNAVAILABLE, f"{self._name} cannot be reached: {why}")

    def _error(self, status: int, errors: Sequence[str] | None, name: str, path: str) -> Failure:
        text = " ".join(errors or ())
        if status == 503 and "sealed" in text:
            return Failure(Code.UNAVAILABLE, f"{self._name} is sealed: unseal it")
        if status >= 500 or status in (412, 429):
            return Failure(Code.UNAVAILABLE, f"{self._name} answers {status}: see its log")
        if status == 403 and "invalid token" in text:
            text = "does not accept the token, which may have expired: write a new one to its file"
            return Failure(Code.CONFIG, f"{self._name} {text}")
        if status == 403:  # OpenBao and older releases of Vault give no reason
            text = f"does not allow the token to use {path}"
            causes = "its policy lacks that path, or it has expired or was revoked"
            return Failure(Code.CONFIG, f"{self._name} {text}: {causes}")
        if 300 <= status < 400:
            text = "redirects: set `address` to its active node, or to its load balancer"
            return Failure(Code.CONFIG, f"{self._name} {text}")
        if errors is None:
            return self._nonsense()
        return self._refusal(name, "key not found" if status == 404 and not errors else text)

    def _refusal(self, name: str, error: str) -> Failure:
        unknown = "refuses a request for {name}: see its audit log"
        text = next((ours for theirs, ours in _REFUSALS if theirs in error), unknown)
        text = text.format(name=name, mount=self.settings.mount)
        return Failure(Code.CONFIG, f"{self._name} {text}")

    def _nonsense(self) -> Failure:
        text = "does not answer like a transit engine: check `address` and `mount`"
        return Failure(Code.UNAVAILABLE, f"{self._name} {text}")
