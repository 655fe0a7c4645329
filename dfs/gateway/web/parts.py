"""The services that all requests of one gateway share."""

import os
from collections.abc import Sequence, Sized
from functools import partial
from urllib.parse import urlsplit
from weakref import WeakSet

from dfs.client import Client
from dfs.client.shards.isolation import unless_away
from dfs.client.shards.places import volume_on
from dfs.client.shards.volume_index import VolumeIndex
from dfs.files.audit.events import EventSender
from dfs.files.documents import Documents
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.invitations import Invitations
from dfs.gateway.accounts.passwords import Passwords
from dfs.gateway.accounts.principal import Principal
from dfs.gateway.accounts.registry import TEAMS
from dfs.gateway.accounts.second_factor import Factors
from dfs.gateway.accounts.sessions import Sessions
from dfs.gateway.accounts.shares import Share, Shares
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.accounts.tokens import Tokens
from dfs.gateway.common.ancestors import Ancestry, AncestryFinder
from dfs.gateway.common.cache_limit import CacheLimits
from dfs.gateway.common.rates import RateLimiter
from dfs.gateway.common.rights import Finder, Node, Right
from dfs.gateway.identity.identities import Identities
from dfs.gateway.identity.management import People
from dfs.gateway.web.alert_notices import AlertNotices
from dfs.gateway.web.comments import Comments
from dfs.gateway.web.editing.log import Logs
from dfs.gateway.web.jobs.job_records import Jobs
from dfs.gateway.web.login_checks import LoginChecks
from dfs.gateway.web.name_locks import NameLocks
from dfs.gateway.web.previews.thumbnails import Thumbnails
from dfs.gateway.web.sharing.holdings import Holdings, PermittedNotices
from dfs.gateway.web.sharing.share_rights import ShareRights, reached
from dfs.gateway.web.sharing.shared_names import Received, SharedNames
from dfs.gateway.web.sharing.staged_backups import StagedBackups
from dfs.gateway.web.sync.outlines import Outlines
from dfs.gateway.web.uploads import Uploads
from dfs.gateway.web.waiting import Feeds
from dfs.gateway.workers.pool import Workers
from dfs.runtime import Env


class Parts:
    """The cluster's client, and the services built on it.

    They hold only caches, counts for rate limits, and download counts that are not stored yet.
    """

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
        self.rate_limiter = RateLimiter(env, client)

        self.shares = Shares(env, client)
        self.cache_limits = CacheLimits(env, client)
        self.share_rights = ShareRights(env, client, self.ancestries, self.accounts, self.shares)
        self.teams = Documents(env, client, int, TEAMS)
        self.shared_names = SharedNames(env, client)
        self.holdings = Holdings(self.accounts, self.tokens, self.finder)
        self.notices = PermittedNotices(env, client, self.accounts, self.holdings)
        self.alerts = AlertNotices(client, self.accounts, self.notices, self.holdings, self.teams)
        self.comments = Comments(env, client, self.accounts)
        self.locks = NameLocks(env, client, self.accounts, self.ancestries, self.holdings.may_hold)
        self.backups = StagedBackups(env, client, self.ancestries, self.holdings)
        self.people = People(env, client, machine or Machine(env, rules=False))
        self.favourites = self.people.registry.favourites
        self.identities = Identities(env, client, self.people)
        self.events = EventSender(client, "web gateway")
        self.edits = Logs(env, client)
        self.thumbnails = Thumbnails(env)
        self.markdown = Workers(env, "dfs.gateway.web.previews.markdown")
        self.extraction = Workers(env, "dfs.gateway.workers.extraction")
        self.feeds = Feeds(env, client)
        self.feed = self.feeds.of(0)
        self.volumes = VolumeIndex(client)

        self.outlines = Outlines(env, client)
        self.confirmed_removals = Documents(
            env, client, list[tuple[int, int, int]], "confirmed-removals", decoded=8
        )
        self.uploads = Uploads(env, client, self.holdings.may_upload)
        self.jobs = Jobs(env, client)
        self.zips: WeakSet[Sized] = WeakSet()  # those that are being sent; each knows its entries

    def finder(self, principal: Principal) -> Finder:
        """Return what finds files for the principal."""

        async def rights_on(ancestry: Ancestry) -> Sequence[Right]:
            return [*self._own(principal), *await self.share_rights.rights_on(principal, ancestry)]

        return Finder(self.client, self.ancestries, rights_on)

    def finder_without_shares(self, principal: Principal) -> Finder:
        """Unlike `finder`, it needs no request to a leader for files that are cached."""

        async def rights_on(_: Ancestry) -> Sequence[Right]:
            return self._own(principal)

        return Finder(self.client, self.ancestries, rights_on)

    async def team_folders(self, principal: Principal) -> list[Node]:
        """Return the team folders of the principal's groups."""
        inodes, finder = await self._teams_of(principal), self.finder(principal)
        return [node for inode in inodes if (node := await self.unless_away(finder, inode))]

    async def unless_away(self, finder: Finder, inode: int) -> Node | None:
        """Return a file for a list; None if it is out of reach, or if its shard is away.

        An answer that goes without one says so (`dfs.client.shards.isolation.has_missed`).
        """
        return await unless_away(self.client, inode, lambda: reached(finder.by_id(inode)), None)

    async def home_unless_away(self, principal: Principal) -> Node | None:
        """Like `unless_away`, for the principal's home."""
        finder, home = self.finder(principal), os.fsencode(principal.account.home)
        root = await volume_on(self.client, home)
        return await unless_away(self.client, root, lambda: reached(finder.by_path(home)), None)

    async def shared_with(self, principal: Principal) -> list[Node]:
        """Return the principal's team folders, and what others have shared, the oldest first."""
        return [one.node for one in await self.received_by(principal)]

    async def received_by(self, principal: Principal) -> list[Received]:
        """Like `shared_with`, with what `sharing.shared_names` needs."""
        return (await self.received_or_away(principal))[0]

    async def received_or_away(
        self, principal: Principal
    ) -> tuple[list[Received], dict[str, bool]]:
        """Also returns the keys of those whose shard is away, and whether each is a folder."""
        found, away, finder = dict[int, Received](), dict[str, bool](), self.finder(principal)

        async def team(inode: int) -> bool:
            if node := await reached(finder.by_id(inode)):
                found[inode] = Received(node, [f"folder-{inode}"], since_ns=0)
            return True

        async def given(share: Share) -> bool:
            if node := await reached(finder.by_id(await self.share_rights.top_of(share))):
                keys = [f"folder-{node.inode}"] if node.is_folder else []
                first = Received(node, keys, await self.shares.began_ns(share))
                received = found.setdefault(node.inode, first)
                received.keys.append(f"share-{share.id}")
                if share.identity:
                    received.keys.append(f"identity-{share.identity}")
            return True

        for inode in await self._teams_of(principal):
            if not await unless_away(self.client, inode, partial(team, inode), instead=False):
                away[f"folder-{inode}"] = True
        for share in await self.shares.received(principal.account):
            if not await unless_away(
                self.client, share.inode, partial(given, share), instead=False
            ):
                away[f"share-{share.id}"] = not share.folder
        return list(found.values()), away

    async def _teams_of(self, principal: Principal) -> list[int]:
        gids = principal.account.gid, *principal.account.groups
        return [int(name) for name, gid in (await self.teams.all()).items() if gid in gids]

    def _own(self, principal: Principal) -> list[Right]:
        if principal.account.role == "guest":
            return []
        top = principal.top or self.client.root_inode
        return [Right(top, principal.account.credentials, principal.may_change)]
