"""The services that all requests of one gateway share."""

from __future__ import annotations

from collections.abc import Sequence, Sized
from urllib.parse import urlsplit
from weakref import WeakSet

from dfs.audit.events import EventSender
from dfs.client import Client
from dfs.files.documents import Documents
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.invitations import Invitations
from dfs.gateway.accounts.passwords import Passwords
from dfs.gateway.accounts.principal import Principal
from dfs.gateway.accounts.registry import TEAMS
from dfs.gateway.accounts.second_factor import Factors
from dfs.gateway.accounts.sessions import Sessions
from dfs.gateway.accounts.shares import Shares
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.accounts.tokens import Tokens
from dfs.gateway.common.ancestors import Ancestry, AncestryFinder
from dfs.gateway.common.rights import Finder, Node, Right
from dfs.gateway.people.identities import Identities
from dfs.gateway.people.management import People
from dfs.gateway.web.comments import Comments
from dfs.gateway.web.editing.log import Logs
from dfs.gateway.web.feed_reader import Feed
from dfs.gateway.web.holdings import Holdings, PermittedNotices
from dfs.gateway.web.jobs import Jobs
from dfs.gateway.web.login_checks import LoginChecks
from dfs.gateway.web.name_locks import NameLocks
from dfs.gateway.web.share_rights import ShareRights, reached
from dfs.gateway.web.shared_names import Received, SharedNames
from dfs.gateway.web.staged_backups import StagedBackups
from dfs.gateway.web.sync.outlines import Outlines
from dfs.gateway.web.thumbnails import Thumbnails
from dfs.gateway.web.uploads import Uploads
from dfs.gateway.workers.pool import Workers
from dfs.runtime import Env


class Parts:
    """The cluster's client, and the services built on it. They hold only caches."""

    def __init__(
        self, env: Env, client: Client, machine: Machine | None = None, url: str = ""
    ) -> None:
        self.env, self.client = env, client
        self.url = url  # the public address, if the administrator has named one
        self.base = urlsplit(url).path  # below which the gateway runs, such as /files; or ""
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
        self.teams = Documents(env, client, int, TEAMS)
        self.shared_names = SharedNames(env, client)
        self.holdings = Holdings(self.accounts, self.tokens, self.finder)
        self.notices = PermittedNotices(env, client, self.accounts, self.holdings)
        self.comments = Comments(env, client, self.accounts)
        self.locks = NameLocks(env, client, self.accounts, self.ancestries, self.holdings.may_hold)
        self.backups = StagedBackups(env, client, self.ancestries, self.holdings)
        self.people = People(env, client, machine or Machine(env, rules=False))
        self.identities = Identities(env, client, self.people)
        self.events = EventSender(client, "web gateway")
        self.edits = Logs(env, client)
        self.thumbnails = Thumbnails(env)
        self.markdown = Workers(env, "dfs.gateway.web.markdown")
        self.extraction = Workers(env, "dfs.gateway.workers.extraction")
        self.feed = Feed(env, client)

        self.outlines = Outlines(env, client)
        self.uploads = Uploads(env, client, self.holdings.may_upload)
        self.jobs = Jobs(env, client)
        self.zips: WeakSet[Sized] = WeakSet()  # those that are being sent; each knows its entries

    def finder(self, principal: Principal) -> Finder:
        """Return what finds files for the principal."""

        async def rights_on(ancestry: Ancestry) -> Sequence[Right]:
            return [*self._own(principal), *await self.share_rights.rights_on(principal, ancestry)]

        return Finder(self.client, self.ancestries, rights_on)

    async def team_folders(self, principal: Principal) -> list[Node]:
        """Return the team folders of the principal's groups."""
        gids, finder = (principal.account.gid, *principal.account.groups), self.finder(principal)
        inodes = [int(name) async for name, gid in self.teams.each() if gid in gids]
        return [node for inode in inodes if (node := await reached(finder.by_id(inode)))]

    async def shared_with(self, principal: Principal) -> list[Node]:
        """Return the principal's team folders, and what others have shared, the oldest first."""
        return [one.node for one in await self.received_by(principal)]

    async def received_by(self, principal: Principal) -> list[Received]:
        """Like `shared_with`, with what `shared_names` needs."""
        found: dict[int, Received] = {}
        for team in await self.team_folders(principal):
            found[team.inode] = Received(team, [f"folder-{team.inode}"], since_ns=0)
        finder = self.finder(principal)
        for share in await self.shares.received(principal.account):
            if node := await reached(finder.by_id(await self.share_rights.top_of(share))):
                keys = [f"folder-{node.inode}"] if node.is_folder else []
                first = Received(node, keys, await self.shares.began_ns(share))
                received = found.setdefault(node.inode, first)
                received.keys.append(f"share-{share.id}")
                if share.identity:
                    received.keys.append(f"identity-{share.identity}")
        return list(found.values())

    def _own(self, principal: Principal) -> list[Right]:
        if principal.account.role == "guest":
            return []
        top = principal.top or self.client.root_inode
        return [Right(top, principal.account.credentials, principal.may_change)]
