"""Checks passwords and codes that are typed, and makes those wait who guess.

Wrong passwords count for the name, whether it has an account or not, and for the client's network.
Wrong codes count for the account. `dfs.people.guesses` has the rules. Guesses from elsewhere never
delay a network from which the owner has logged in, nor a browser that is logged in.
"""

from __future__ import annotations

from dfs.people.accounts import Account, Accounts
from dfs.people.factors import Factors
from dfs.people.guesses import FREE, PAUSE_MAX_S, Attempt, Attempts, Guesses, network_of
from dfs.people.passwords import Passwords
from dfs.runtime import Env
from dfs.web.errors import WebError

FREE_FOR_ADDRESS = 30
NETWORKS_KEPT = 10  # for each account
LOGGED_IN = "logged-in"  # an account's browsers count as one network, wherever they are


class Proofs:
    """The checks of one gateway. They raise 429 for an attempt that comes too soon."""

    def __init__(
        self, env: Env, accounts: Accounts, passwords: Passwords, factors: Factors
    ) -> None:
        self._accounts, self._passwords, self._factors = accounts, passwords, factors
        self._names = Attempts(env.clock)
        self._addresses = Guesses(env.clock, FREE_FOR_ADDRESS)
        self._codes = Attempts(env.clock, FREE, PAUSE_MAX_S)  # there are only a million

    async def by_password(self, name: str, password: str, address: str) -> Account | None:
        """Return the account if this is its password, and it may be used."""
        network = network_of(address)
        of_network = self._addresses, network
        _refuse_if_early(Attempt(of_network))  # before all accounts are read
        account = await self._accounts.by_name(name) or await self._accounts.by_name(name.lower())
        is_known = account is not None and network in account.networks
        of_name = self._names.at(name.lower()[:64], network, is_known=is_known)
        return await self._check(account, password, Attempt(of_network, *of_name.counts))

    async def again(self, account: Account, password: str) -> Account | None:
        """Like `by_password`, for somebody who is logged in."""
        attempt = self._names.at(str(account.uid), LOGGED_IN, is_known=True)
        return await self._check(account, password, attempt)

    async def _check(
        self, account: Account | None, password: str, attempt: Attempt
    ) -> Account | None:
        _begin(attempt)
        is_right = await self._passwords.matches(account.password if account else "", password)
        now = await self._accounts.active(account.uid) if account and is_right else None
        if now is None or account is None or now.password != account.password:
            return None
        attempt.forgive()
        return now

    async def by_code(self, account: Account, code: str, address: str) -> bool:
        """Whether this is a code of the account's second factor."""
        network = network_of(address)
        attempt = self._codes.at(str(account.uid), network, is_known=network in account.networks)
        _begin(attempt)
        is_right = await self._factors.use(account.uid, code)
        if is_right:
            attempt.forgive()
        return is_right

    async def confirm(self, account: Account, code: str) -> list[str]:
        """Like `Factors.confirm`."""
        attempt = self._codes.at(str(account.uid), LOGGED_IN, is_known=True)
        _begin(attempt)
        recovery = await self._factors.confirm(account, code)
        if recovery:
            attempt.forgive()
        return recovery

    async def remember(self, account: Account, address: str) -> None:
        """Note from where the owner has logged in, with his second factor if he has one."""
        networks = tuple(dict.fromkeys((network_of(address), *account.networks)))[:NETWORKS_KEPT]
        if networks != account.networks:
            await self._accounts.set(account.uid, networks=networks)


def _begin(attempt: Attempt) -> None:
    _refuse_if_early(attempt)
    attempt.count()


def _refuse_if_early(attempt: Attempt) -> None:
    if pause_s := attempt.pause_s():
        text, help = "There were too many wrong attempts.", f"Try again in {pause_s} s."
        raise WebError(429, "slow_down", text, help, headers={"Retry-After": str(pause_s)})
