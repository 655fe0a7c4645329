"""Turns shares into rights (`dfs.gateway.common.rights`).

A share acts on behalf of its maker's present account. So it never grants more than the maker has,
and is suspended while that account is disabled. A token's limits also hold for received shares. A
share that was made with a token for one directory is suspended while its file is outside of that.
"""

import errno
from collections.abc import Awaitable

from msgspec.structs import replace

from dfs.client import Client
from dfs.errors import ignoring, os_failure
from dfs.files.identities import IdentityFinder
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.principal import Principal
from dfs.gateway.accounts.shares import Share, Shares
from dfs.gateway.common.ancestors import Ancestry, AncestryFinder
from dfs.gateway.common.rights import Finder, Node, Right
from dfs.gateway.web.sharing.shared_file_replacement import Replacements
from dfs.rules.namespace.shard_inodes import shard_of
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
        self.identities = IdentityFinder(client)

    async def rights_on(self, principal: Principal, ancestry: Ancestry) -> list[Right]:
        """Return the rights that the principal's shares grant on these ancestors."""
        depths = {step.attributes.inode: depth for depth, step in enumerate(ancestry)}
        limit = principal.top or self._client.root_inode
        rights: list[Right] = []
        received = await self._shares.received(principal.account) if limit in depths else []
        holders = await self._holders_among(principal, ancestry, received) if received else {}
        for share in received:
            if share.identity:
                shared_inode = holders.get(share.identity, 0)
            else:
                is_near = share.inode in depths or share.folder in depths
                shared_inode = await self.top_of(share) if is_near else 0
            right = await self._right(share, shared_inode) if shared_inode else None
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

    async def _holders_among(
        self, principal: Principal, ancestry: Ancestry, received: list[Share]
    ) -> dict[int, int]:
        """Return the ancestors' inodes by identity. Only the shards of the shares are asked."""
        account = principal.account
        above = [step.attributes for step in ancestry]
        if any(one.uid == account.uid and not one.mode & 0o077 for one in above[:-1]):
            return {}  # no share's maker gets into the person's private folder, such as the home
        shards = {shard_of(share.identity) for share in received}
        inodes = [one.inode for one in above if shard_of(one.inode) in shards]
        found = await self.identities.of_versions(inodes)
        return {one.number: one.holder for one in found}

    async def is_in_force(self, right: Right) -> bool:
        """Whether the share that has granted a right would grant it again."""
        share = await self._shares.find(right.share_id)
        now = None if share is None else await self._right(share, right.top)
        if share is None or now is None or now.caller != replace(right.caller, actor=None):
            return False
        if share.digest:  # a link may have got a password
            return now.since_ns == right.since_ns and await self._shares.allows_links()
        return now.may_change or not right.may_change

    async def identify(self, node: Node) -> int:
        """Return a file's identity, and assign one if needed. Raises ENOENT if it has just gone."""
        identity = await self.identities.assign(node.inode, node.directory)
        if not (await self._client.attributes(node.inode)).nlink:
            holder = await self.identities.holder_of(identity)
            if holder in (0, node.inode):
                raise os_failure(errno.ENOENT)
        return identity

    async def open(self, share: Share) -> tuple[Finder, Node]:
        """Return a finder with this share alone, and the shared file. Raises ENOENT."""
        right = await self._right(share, await self.top_of(share))
        if right is None:
            raise os_failure(errno.ENOENT)

        async def rights_on(ancestry: Ancestry) -> list[Right]:
            return [right] if await self._is_within(share, right, ancestry) else []

        finder = Finder(self._client, self._ancestries, rights_on)
        return finder, await finder.by_id(right.top)

    async def follow(self, old: Node, new: Node) -> None:
        """Move shares without an identity, through which a file was replaced, to the new file."""
        for right in old.rights:
            share = await self._shares.find(right.share_id) if right.top == old.inode else None
            if share is not None and not share.identity:
                await self._shares.move(
                    right.share_id, new.inode, new.ancestry[-2].attributes.inode, new.name
                )

    async def follow_hard_link(self, old: Node) -> None:
        """Pass on the identity of a file that was named by its id or share, and has been saved.

        Any of its names may have been replaced, and the masters take only one of them for a save.
        """
        if old.attributes.nlink > 1:
            identity = await self.identities.held_by(old.inode)
            if identity.directory == old.directory:
                with ignoring(errno.ENOENT):
                    new = await self._client.lookup(old.directory, old.name)
                    await self.identities.pass_to(identity, new.inode, old.directory)

    async def top_of(self, share: Share) -> int:
        """Return the inode that is shared now. It may be in the trash; 0 if it is gone."""
        if share.identity:
            return await self.identities.holder_of(share.identity)
        return await self.replacements.inode_of(share)

    async def _is_within(self, share: Share, right: Right, ancestry: Ancestry) -> bool:
        """Whether the path reaches the share's top through the directory of its token."""
        token = await self._shares.tokens.by_digest(share.token) if share.token else None
        if token is None or not token.directory:
            return token is not None or not share.token
        inodes = (step.attributes.inode for step in ancestry)
        return next((i for i in inodes if i in (token.directory, right.top)), 0) == token.directory

    async def _right(self, share: Share, top: int) -> Right | None:
        maker = await self._accounts.active(share.maker)
        if maker is None or maker.role == "guest":
            return None
        since_ns = await self._shares.began_ns(share)
        may_comment = share.may_change or share.may_comment
        return Right(top, maker.credentials, share.may_change, share.id, top, since_ns, may_comment)


async def reached(finding: Awaitable[Node]) -> Node | None:
    """Return what a finder finds; None if it is out of reach."""
    with ignoring(errno.ENOENT):
        return await finding
    return None
