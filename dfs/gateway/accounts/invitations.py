"""Invitations: secrets with which somebody chooses a password, once and within a week.

A secret is `UID.RANDOM`. Its digest is in the account, so a new one replaces the last.
"""

import re

from msgspec.structs import replace

from dfs.gateway.accounts.accounts import Account, Accounts
from dfs.gateway.accounts.tokens import digest_of
from dfs.runtime import Env

LASTS_NS, SECRET_BYTES = 7 * 86_400 * 10**9, 16


class Invitations:
    """The invitations of all accounts."""

    def __init__(self, env: Env, accounts: Accounts) -> None:
        self._env, self._accounts = env, accounts

    async def make(self, uid: int) -> tuple[str, int]:
        """Return a new secret, and when it ends."""
        secret = f"{uid}.{self._env.random.token(SECRET_BYTES).hex()}"
        ends_ns = self._env.clock.wall_ns() + LASTS_NS
        await self._accounts.set(uid, invitation=digest_of(secret), invitation_ends_ns=ends_ns)
        return secret, ends_ns

    async def invited(self, secret: str) -> Account | None:
        """Return whom the secret invites; None if it is unknown, used or ended."""
        found = re.match(r"([0-9]{1,10})\.", secret)
        account = await self._accounts.active(int(found[1])) if found else None
        return account if account is not None and self._holds(account, secret) else None

    async def accept(self, uid: int, secret: str, password: str) -> bool:
        """Store the hash of a password. Returns False if the invitation is gone meanwhile."""

        def accepted(old: Account) -> Account:
            is_open = self._holds(old, secret)
            return replace(old, password=password, invitation="") if is_open else old

        account = await self._accounts.documents.change(str(uid), accepted)
        return account is not None and account.password == password

    def _holds(self, account: Account, secret: str) -> bool:
        is_in_time = self._env.clock.wall_ns() < account.invitation_ends_ns
        return is_in_time and account.invitation == digest_of(secret)
