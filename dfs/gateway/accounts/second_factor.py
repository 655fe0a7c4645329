"""The second factor: codes of an authenticator app (RFC 6238), and recovery codes.

Each code counts once, on all gateways together: using it changes the account's document.
"""

import base64
import hmac
from urllib.parse import quote

from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.hotp import HOTP
from msgspec.structs import replace

from dfs.gateway.accounts.accounts import Account, Accounts
from dfs.gateway.accounts.tokens import digest_of
from dfs.runtime import Env

STEP_NS, DIGITS, SECRET_BYTES = 30 * 10**9, 6, 20
RECOVERY_CODES, RECOVERY_BYTES = 10, 10


class _WrongCodeError(Exception):
    """Leaves the document as it is."""


def code_at(secret: str, step: int) -> str:
    """Return the code that an app shows in that half minute."""
    return HOTP(base64.b32decode(secret), DIGITS, SHA1()).generate(step).decode()


def address_for(account: Account, host: str) -> str:
    """Return what the QR code of an offered secret says."""
    label = quote(f"{account.name}@{host}", safe="@")
    return f"otpauth://totp/dfs:{label}?secret={account.factor_offered}&issuer=dfs"


class Factors:
    """The second factors of all accounts."""

    def __init__(self, env: Env, accounts: Accounts) -> None:
        self._env, self._accounts = env, accounts

    async def offer(self, uid: int) -> Account | None:
        """Make a secret, which counts once it is confirmed."""
        return await self._accounts.set(uid, factor_offered=self._random(SECRET_BYTES))

    async def confirm(self, account: Account, code: str) -> list[str]:
        """Begin to use the offered secret. Returns recovery codes; none if the code is wrong."""
        step = self._step_of(account.factor_offered, _plain(code))
        if not step:
            return []
        codes = [self._random(RECOVERY_BYTES).lower() for _ in range(RECOVERY_CODES)]
        await self._accounts.set(
            account.uid,
            factor=account.factor_offered,
            factor_offered="",
            factor_step=step,
            recovery=tuple(map(digest_of, codes)),
        )
        return ["-".join(code[at : at + 4] for at in range(0, len(code), 4)) for code in codes]

    async def remove(self, uid: int) -> None:
        """Let the password alone be enough."""
        await self._accounts.set(uid, factor="", factor_offered="", recovery=())

    async def use(self, uid: int, code: str) -> bool:
        """Whether this is a right code of either kind. It is used up then."""
        documents = self._accounts.documents
        try:
            return bool(await documents.change(str(uid), lambda old: self._used(old, _plain(code))))
        except _WrongCodeError:
            return False

    def _used(self, account: Account, code: str) -> Account:
        step = self._step_of(account.factor, code)
        if step > account.factor_step:
            return replace(account, factor_step=step)
        left = tuple(one for one in account.recovery if one != digest_of(code))
        if left == account.recovery:
            raise _WrongCodeError
        return replace(account, recovery=left)

    def _step_of(self, secret: str, code: str) -> int:
        """The time of a code, or 0. Clocks may differ by one step."""
        now = self._env.clock.wall_ns() // STEP_NS
        steps = (now + 1, now, now - 1) if secret and code.isascii() else ()
        return next((at for at in steps if hmac.compare_digest(code_at(secret, at), code)), 0)

    def _random(self, size_bytes: int) -> str:
        return base64.b32encode(self._env.random.token(size_bytes)).decode()


def _plain(code: str) -> str:
    return "".join(code.split()).replace("-", "").lower()
