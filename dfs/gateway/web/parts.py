"""The services that all requests of one gateway share."""

from __future__ import annotations

from collections.abc import Sequence, Sized
from weakref import WeakSet

import trio

from dfs.client import Client
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.invitations import Invitations
from dfs.gateway.accounts.passwords import Passwords
from dfs.gateway.accounts.principal import Principal
from dfs.gateway.accounts.second_factor import Factors
from dfs.gateway.accounts.sessions import Sessions
from dfs.gateway.accounts.shares import Shares
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.accounts.tokens import Tokens
from dfs.gateway.common.ancestors import Ancestry, AncestryFinder
from dfs.gateway.common.rights import Finder, Right
from dfs.gateway.web.feed_reader import Feed
from dfs.gateway.web.jobs import Jobs
from dfs.gateway.web.login_checks import LoginChecks
from dfs.gateway.web.share_rights import ShareRights
from dfs.gateway.web.sync.outlines import Outlines
from dfs.gateway.web.thumbnails import Thumbnails
from dfs.gateway.web.uploads import Uploads
from dfs.runtime import Env


class Parts:
    """The cluster's client, and the services built on it. They hold only caches."""

    def __init__(
        self, env: Env, client: Client, machine: Machine | None = None, url: str = ""
    ) -> None:
        self.env, self.client = env, client
        self.url = url  # the public address, if the administrator has named one
        self.ancestries = AncestryFinder(client)

        self.accounts = Accounts(env, client, machine)
        self.tokens = Tokens(env, client)
        self.sessions = Sessions(env, client)
        self.passwords = Passwords(env)
        self.factors = Factors(env, self.accounts)
        self.invitations = Invitations(env, self.accounts)
        self.login_checks = LoginChecks(env, self.accounts, self.passwords, self.factors, client)

        self.shares = Shares(env, client)
        self.share_rights = ShareRights(env, client, self.ancestries, self.accounts, self.shares)
        self.thumbnails = Thumbnails(env)
        self.parsing = trio.Lock()  # of Markdown: one process at a time
        self.feed = Feed(env, client)

        self.outlines = Outlines(env, client)
        self.uploads = Uploads(env, client)
        self.jobs = Jobs(env, client)
        self.zips: WeakSet[Sized] = WeakSet()  # those that are being sent; each knows its entries

    def finder(self, principal: Principal) -> Finder:
        """Return what finds files for the principal."""

        async def rights_on(ancestry: Ancestry) -> Sequence[Right]:
            return [*self._own(principal), *await self.share_rights.rights_on(principal, ancestry)]

        return Finder(self.client, self.ancestries, rights_on)

    def _own(self, principal: Principal) -> list[Right]:
        if principal.account.role == "guest":
            return []
        top = principal.top or self.client.root_inode
        return [Right(top, principal.account.credentials, principal.may_change)]
