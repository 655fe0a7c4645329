"""Checks passwords and codes that are typed, and makes those wait who guess.

Wrong passwords count for the client's address, and for that address together with the name. They
do not count for the name alone, so nobody can keep another person out. Wrong codes count for the
account: whoever gets that far knows the password.
"""

from __future__ import annotations

import math
from ipaddress import ip_network

from dfs.people.accounts import Account, Accounts
from dfs.people.factors import Factors
from dfs.people.guesses import Guesses
from dfs.people.passwords import Passwords
from dfs.runtime import Env
from dfs.web.errors import WebError

FREE_FOR_NAME, FREE_FOR_ADDRESS = 5, 30


class Proofs:
    """The checks of one gateway. They raise 429 for an attempt that comes too soon."""

    def __init__(
        self, env: Env, accounts: Accounts, passwords: Passwords, factors: Factors
    ) -> None:
        self._accounts, self._passwords, self._factors = accounts, passwords, factors
        self._names = Guesses(env.clock, FREE_FOR_NAME)
        self._addresses = Guesses(env.clock, FREE_FOR_ADDRESS)
        self._codes = Guesses(env.clock, FREE_FOR_NAME)

    async def by_password(self, name: str, password: str, address: str) -> Account | None:
        """Return the account if this is its password, and it may be used."""
        network = _network_of(address)
        counts = (self._addresses, network), (self._names, f"{network} {name.lower()[:64]}")
        _attempt(*counts)
        account = await self._accounts.by_name(name) or await self._accounts.by_name(name.lower())
        is_right = await self._passwords.matches(account.password if account else "", password)
        now = await self._accounts.active(account.uid) if account and is_right else None
        if now is None or account is None or now.password != account.password:
            return None
        for guesses, key in counts:
            guesses.forgive(key)
        return now

    async def by_code(self, uid: int, code: str) -> bool:
        """Whether this is a code of the account's second factor."""
        _attempt((self._codes, str(uid)))
        is_right = await self._factors.use(uid, code)
        if is_right:
            self._codes.forgive(str(uid))
        return is_right

    async def confirm(self, account: Account, code: str) -> list[str]:
        """Like `Factors.confirm`."""
        _attempt((self._codes, str(account.uid)))
        recovery = await self._factors.confirm(account, code)
        if recovery:
            self._codes.forgive(str(account.uid))
        return recovery


def _attempt(*counts: tuple[Guesses, str]) -> None:
    pause_s = math.ceil(max(guesses.pause_s(key) for guesses, key in counts))
    if pause_s:
        text, help = "There were too many wrong attempts.", f"Try again in {pause_s} s."
        raise WebError(429, "slow_down", text, help, headers={"Retry-After": str(pause_s)})
    for guesses, key in counts:
        guesses.count(key)


def _network_of(address: str) -> str:
    """A client of IPv6 has a whole /64 to choose from."""
    try:
        return str(ip_network((address, 64), strict=False)) if ":" in address else address
    except ValueError:
        return address
