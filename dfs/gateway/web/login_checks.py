"""Checks typed passwords and codes, and throttles failed attempts.

Wrong passwords count for the name, whether it has an account or not, and for the client's network.
Wrong codes count for the account, and wrong passwords of a link for that link. All gateways count
together (`dfs.gateway.accounts.failed_logins`). Guesses from elsewhere never delay a network from
which the owner has logged in, nor a browser that is logged in.
"""

from dfs.client import Client
from dfs.gateway.accounts.accounts import Account, Accounts
from dfs.gateway.accounts.failed_logins import Begun, Count, Counts, Networks, Secrets
from dfs.gateway.accounts.login_throttle import (
    FREE,
    FREE_TOGETHER,
    PAUSE_MAX_S,
    TOGETHER_PAUSE_MAX_S,
)
from dfs.gateway.accounts.passwords import Passwords
from dfs.gateway.accounts.second_factor import Factors
from dfs.gateway.accounts.shares import Share
from dfs.gateway.web.errors import WebError
from dfs.net.http.proxies import network_of
from dfs.runtime import Env

FREE_FOR_ADDRESS = 30
NETWORKS_KEPT = 10  # for each account
LOGGED_IN = "logged-in"  # an account's browsers count as one network, wherever they are


class LoginChecks:
    """The checks of one gateway. They raise 429 for an attempt that comes too soon."""

    def __init__(
        self,
        env: Env,
        accounts: Accounts,
        passwords: Passwords,
        factors: Factors,
        client: Client | None = None,
    ) -> None:
        self._accounts, self._passwords, self._factors = accounts, passwords, factors
        self.counts = Counts(env, client)
        self._names = Secrets(env, "password", FREE_TOGETHER, TOGETHER_PAUSE_MAX_S)
        self._links = Secrets(env, "link", FREE_TOGETHER, TOGETHER_PAUSE_MAX_S)
        self._addresses = Networks(env, FREE_FOR_ADDRESS)
        self._codes = Secrets(env, "code", FREE, PAUSE_MAX_S)  # there are only a million

    async def by_password(self, name: str, password: str, address: str) -> Account | None:
        """Return the account if this is its password, and it may be used."""
        network = network_of(address)
        of_network = self._addresses.of(network)
        _refuse_if_early(await self.counts.pause_s(of_network))  # before all accounts are read
        account = await self._accounts.by_name(name) or await self._accounts.by_name(name.lower())
        is_known = account is not None and network in account.networks
        of_name = self._names.at(
            account and account.uid, name.lower()[:64], network, is_known=is_known
        )
        return await self._check(account, password, of_network, of_name)

    async def again(self, account: Account, password: str) -> Account | None:
        """Like `by_password`, for somebody who is logged in."""
        attempt = self._names.at(account.uid, str(account.uid), LOGGED_IN, is_known=True)
        return await self._check(account, password, attempt)

    async def _check(
        self, account: Account | None, password: str, *counts: Count
    ) -> Account | None:
        begun = await self._begin(*counts)
        is_right = await self._passwords.matches(account.password if account else "", password)
        now = await self._accounts.active(account.uid) if account and is_right else None
        if now is None or account is None or now.password != account.password:
            return None
        await self.counts.forgive(begun)
        return now

    async def by_code(self, account: Account, code: str, address: str) -> bool:
        """Whether this is a code of the account's second factor."""
        network = network_of(address)
        uid, is_known = account.uid, network in account.networks
        attempt = self._codes.at(uid, str(uid), network, is_known=is_known)
        begun = await self._begin(attempt)
        is_right = await self._factors.use(account.uid, code)
        if is_right:
            await self.counts.forgive(begun)
        return is_right

    async def confirm(self, account: Account, code: str) -> list[str]:
        """Like `Factors.confirm`."""
        attempt = self._codes.at(account.uid, str(account.uid), LOGGED_IN, is_known=True)
        begun = await self._begin(attempt)
        recovery = await self._factors.confirm(account, code)
        if recovery:
            await self.counts.forgive(begun)
        return recovery

    async def of_link(self, link: Share, password: str, address: str) -> bool:
        """Whether this is the link's password."""
        begun = await self._begin(self._links.at(link.id, link.id, network_of(address)))
        is_right = await self._passwords.matches(link.password, password)
        if is_right:
            await self.counts.forgive(begun)
        return is_right

    async def count_request(self, address: str) -> None:
        """Count what a stranger may ask for, but not without end, as a wrong password."""
        await self._begin(self._addresses.of(network_of(address)))

    async def remember(self, account: Account, address: str) -> None:
        """Note from where the owner has logged in, with the second factor if there is one."""
        networks = tuple(dict.fromkeys((network_of(address), *account.networks)))[:NETWORKS_KEPT]
        if networks != account.networks:
            await self._accounts.set(account.uid, networks=networks)

    async def _begin(self, *counts: Count) -> Begun:
        begun = await self.counts.begin(*counts)
        _refuse_if_early(begun.pause_s)
        return begun


def _refuse_if_early(pause_s: int) -> None:
    if pause_s:
        text, help = "There were too many wrong attempts.", f"Try again in {pause_s} s."
        raise WebError(429, "slow_down", text, help, headers={"Retry-After": str(pause_s)})
