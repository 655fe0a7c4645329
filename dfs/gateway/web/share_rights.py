"""Turns shares into rights (`dfs.gateway.common.rights`).

A share acts on behalf of its maker's present account. So it never grants more than the maker has,
and is suspended while that account is disabled. A token's limits also hold for received shares. A
share that was made with a token for one directory is suspended while its file is outside of that.
"""

from __future__ import annotations

import errno
from collections.abc import Awaitable

from msgspec.structs import replace

from dfs.client import Client
from dfs.errors import ignoring, os_failure
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.principal import Principal
from dfs.gateway.accounts.shares import Share, Shares
from dfs.gateway.common.ancestors import Ancestry, AncestryFinder
from dfs.gateway.common.rights import Finder, Node, Right
from dfs.gateway.web.shared_file_replacement import Replacements
from dfs.runtime import Env


class ShareRights:
    """The rights that shares give."""

    def __init__(
        self,
        env: Env,
        client: Client,
        ancestries: AncestryFinder,
        accounts: Accounts,
        shares: Shares,
    ) -> None:
        self._client, self._ancestries = client, ancestries
        self._accounts, self._shares = accounts, shares
        self.replacements = Replacements(env, client, accounts, shares)

    async def rights_on(self, principal: Principal, ancestry: Ancestry) -> list[Right]:
        """Return the rights that the principal's shares grant on these ancestors."""
        depths = {step.attributes.inode: depth for depth, step in enumerate(ancestry)}
        limit = principal.top or self._client.root_inode
        rights: list[Right] = []
        for share in await self._shares.received(principal.account) if limit in depths else ():
            is_near = share.inode in depths or share.folder in depths
            right = await self._right(share) if is_near else None
            if (
                right is not None
                and right.top in depths
                and await self._is_within(share, right, ancestry)
            ):
                top = max(right.top, limit, key=depths.__getitem__)
                may_change = right.may_change and principal.may_change
                caller = replace(right.caller, actor=principal.account.uid)
                rights.append(right._replace(top=top, caller=caller, may_change=may_change))
        return rights

    async def open(self, share: Share) -> tuple[Finder, Node]:
        """Return a finder with this share alone, and the shared file. Raises ENOENT."""
        right = await self._right(share)
        if right is None:
            raise os_failure(errno.ENOENT)

        async def rights_on(ancestry: Ancestry) -> list[Right]:
            return [right] if await self._is_within(share, right, ancestry) else []

        finder = Finder(self._client, self._ancestries, rights_on)
        return finder, await finder.by_id(right.top)

    async def follow(self, old: Node, new: Node) -> None:
        """Move the shares through which a file was replaced to the new file."""
        for right in old.rights:
            if right.share_id and right.top == old.inode:
                await self._shares.move(
                    right.share_id, new.inode, new.ancestry[-2].attributes.inode, new.name
                )

    async def top_of(self, share: Share) -> int:
        """Return the inode that is shared now. A file is looked for by its name first."""
        return (share.folder and await self.replacements.shared_at_name(share)) or share.inode

    async def _is_within(self, share: Share, right: Right, ancestry: Ancestry) -> bool:
        """Whether the path reaches the share's top through the directory of its token."""
        token = await self._shares.tokens.by_digest(share.token) if share.token else None
        if token is None or not token.directory:
            return token is not None or not share.token
        inodes = (step.attributes.inode for step in ancestry)
        return next((i for i in inodes if i in (token.directory, right.top)), 0) == token.directory

    async def _right(self, share: Share) -> Right | None:
        maker = await self._accounts.active(share.maker)
        if maker is None or maker.role == "guest":
            return None
        top, since_ns = await self.top_of(share), await self._shares.began_ns(share)
        may_comment = share.may_change or share.may_comment
        return Right(top, maker.credentials, share.may_change, share.id, top, since_ns, may_comment)


async def reached(finding: Awaitable[Node]) -> Node | None:
    """Return what a finder finds; None if it is out of reach."""
    with ignoring(errno.ENOENT):
        return await finding
    return None
