"""What all requests of one gateway share."""

from __future__ import annotations

from collections.abc import Sequence, Sized
from weakref import WeakSet

import trio

from dfs.client import Client
from dfs.files.names import Way, Ways
from dfs.files.rights import Finder, Right
from dfs.people.accounts import Accounts
from dfs.people.factors import Factors
from dfs.people.invitations import Invitations
from dfs.people.machine import Machine
from dfs.people.passwords import Passwords
from dfs.people.sessions import Sessions
from dfs.people.shares import Shares
from dfs.people.tokens import Tokens
from dfs.people.visitor import Visitor
from dfs.runtime import Env
from dfs.web.jobs import Jobs
from dfs.web.loans import Loans
from dfs.web.news import Feed
from dfs.web.proofs import Proofs
from dfs.web.thumbnails import Thumbnails
from dfs.web.uploads import Uploads


class Parts:
    """The client of the cluster, and what stands on it. None of it is state of the gateway."""

    def __init__(
        self, env: Env, client: Client, machine: Machine | None = None, url: str = ""
    ) -> None:
        self.env, self.client = env, client
        self.url = url  # the public address, if the administrator has named one
        self.ways = Ways(client)

        self.accounts = Accounts(env, client, machine)
        self.tokens = Tokens(env, client)
        self.sessions = Sessions(env, client)
        self.passwords = Passwords(env)
        self.factors = Factors(env, self.accounts)
        self.invitations = Invitations(env, self.accounts)
        self.proofs = Proofs(env, self.accounts, self.passwords, self.factors, client)

        self.shares = Shares(env, client)
        self.loans = Loans(env, client, self.ways, self.accounts, self.shares)
        self.thumbnails = Thumbnails(env)
        self.parsing = trio.Lock()  # of Markdown: one process at a time
        self.feed = Feed(env, client)

        self.uploads = Uploads(env, client)
        self.jobs = Jobs(env, client)
        self.zips: WeakSet[Sized] = WeakSet()  # those that are being sent; each knows its entries

    def finder(self, visitor: Visitor) -> Finder:
        """Return what finds files for the visitor."""

        async def rights_on(way: Way) -> Sequence[Right]:
            return [*self._own(visitor), *await self.loans.rights_on(visitor, way)]

        return Finder(self.client, self.ways, rights_on)

    def _own(self, visitor: Visitor) -> list[Right]:
        if visitor.account.role == "guest":
            return []
        top = visitor.top or self.client.root_inode
        return [Right(top, visitor.account.credentials, visitor.may_change)]
