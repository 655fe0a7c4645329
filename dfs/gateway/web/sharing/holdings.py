"""Ends what a person holds by a right, when that right ends: locks, uploads, backups and notices.

A right can end in many ways: with a share, a token, an account, a group, a mode or a move. So each
holding is judged by its holder's present rights whenever it would have an effect. Locks, uploads
and staged backups without a right are also purged, regularly and when a share ends. Otherwise they
would take space, and a later share would revive them.
"""

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from dfs.client import Client
from dfs.client.shards.isolation import unless_away
from dfs.files.identities import IdentityFinder
from dfs.files.user_files import CHANGE
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.notices import Inbox, Notice, Notices
from dfs.gateway.accounts.principal import Principal
from dfs.gateway.accounts.tokens import Tokens
from dfs.gateway.common.rights import Finder, Node
from dfs.gateway.web.name_locks import Lock
from dfs.gateway.web.sharing.share_rights import reached
from dfs.rules.namespace.permissions import WRITE
from dfs.runtime import Env


class Holdings:
    """Finds out what people may do who are not making a request just now."""

    def __init__(
        self, accounts: Accounts, tokens: Tokens, finder: Callable[[Principal], Finder]
    ) -> None:
        self._accounts, self._tokens = accounts, tokens
        self._finder = finder

    async def node_for(self, uid: int, inode: int) -> Node | None:
        """Return a file with the rights that a person has on it now; None without any."""
        finder = await self._finder_for(uid)
        return None if finder is None else await reached(finder.by_id(inode))

    async def may_upload(self, uid: int, folder: int) -> bool:
        node = await self.node_for(uid, folder)
        return node is not None and node.right_to(CHANGE) is not None

    async def may_hold(self, lock: Lock) -> bool:
        """Whether a lock's holder could take it again."""
        finder = await self._finder_for(lock.uid, lock.access_token)
        if finder is None or not lock.name:
            return finder is not None
        entry = await finder.alike(lock.folder, lock.name)
        node = await reached(finder.by_id(entry.attributes.inode if entry else lock.folder))
        return node is not None and node.right_to(WRITE) is not None

    async def _finder_for(self, uid: int, token_name: str = "") -> Finder | None:
        account = await self._accounts.active(uid)
        token = await self._tokens.by_digest(token_name) if token_name else None
        if account is None or (token_name and token is None):
            return None
        return self._finder(Principal(account, top=token.directory if token else 0))


class PermittedNotices(Notices):
    """Notices, without those of shares and comments that their receiver can no longer open."""

    def __init__(self, env: Env, client: Client, accounts: Accounts, holdings: Holdings) -> None:
        super().__init__(env, client, accounts)
        self._holdings, self._cluster = holdings, client
        self._identities = IdentityFinder(client)

    async def inode_of(self, notice: Notice) -> int:
        if notice.identity:
            return await self._identities.holder_of(notice.identity) or notice.inode
        return await super().inode_of(notice)

    async def of(self, uid: int) -> Inbox:
        inbox = await super().of(uid)
        permitted = [one for one in inbox.notices if await self._is_permitted(uid, one)]
        return replace(inbox, notices=tuple(permitted))

    async def _is_permitted(self, uid: int, notice: Notice) -> bool:
        if notice.kind not in ("share", "comment"):
            return True
        asking = partial(self._may_open, uid, notice)
        return await unless_away(self._cluster, notice.inode, asking, instead=False)

    async def _may_open(self, uid: int, notice: Notice) -> bool:
        node = await self._holdings.node_for(uid, await self.inode_of(notice))
        return node is not None and (
            notice.kind == "share" or bool(notice.alert) or node.may_comment
        )
