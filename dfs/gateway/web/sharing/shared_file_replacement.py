"""Finds the file of a share that has no identity, and gives it one.

Such shares were stored by releases before 0.10.0. They know only a name and an inode.
The file that has this name now counts as the shared one, saved anew, if
- it belongs to the same owner, or to the share's maker,
- the name was never free for more than `GAP_S`, and
- all who could have given it the name may read it.

Requests only read. They learn of gaps from the trash, which is purged. So `record` regularly stores
the replacement in each share, or that the name is lost.
"""

import errno
import stat

from dfs.client import Client
from dfs.errors import ignoring
from dfs.files.identities import IdentityFinder
from dfs.files.user_files import CHANGE
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.shares import Share, Shares
from dfs.gateway.common.election import Turn
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.trash import How, ListLost, LostName, LostNames
from dfs.rules.namespace import acls
from dfs.rules.namespace.permissions import READ, may
from dfs.runtime import Env
from dfs.tasks.periodic import Periodic

GAP_S = 60  # as for the trash, a name that is free for longer begins anew
GAP_NS = GAP_S * 10**9
RECORD_S = 600.0
RETRY_S = 1.0  # until the first `record` has succeeded
STRANGER = 2**32 - 1  # nobody has this uid or gid


class Replacements:
    """Finds the present file of each share of a single file."""

    def __init__(
        self,
        env: Env,
        client: Client,
        accounts: Accounts,
        shares: Shares,
        job_name: str = "shared-files",
    ) -> None:
        self._env, self._client, self._accounts, self._shares = env, client, accounts, shares
        self._identities = IdentityFinder(client)
        self._has_recorded = False
        self._turn = Turn.of(env, client, job_name, 3 * RECORD_S)
        self.job = Periodic(
            env, job_name, self._record_if_due, self._interval_s, starts_at_once=True
        )

    async def inode_of(self, share: Share) -> int:
        """Return the inode that a share without an identity means now."""
        return (share.folder and await self.shared_at_name(share)) or share.inode

    async def shared_at_name(self, share: Share) -> int | None:
        """Return the inode at the share's name, if it is the shared file or its replacement."""
        with ignoring(errno.ENOENT, errno.ENOTDIR):
            found = await self._client.lookup(share.folder, bytes.fromhex(share.name))
            is_shared = found.inode == share.inode or await self._is_replacement(share, found)
            return found.inode if is_shared else None
        return None

    def _interval_s(self) -> float:
        return self._env.clock.about(RECORD_S) if self._has_recorded else RETRY_S

    async def _record_if_due(self) -> None:
        """Each gateway reads all shares when it starts, and later only one does."""
        if not self._has_recorded or await self._turn.take():
            await self.record()
            self._has_recorded = True

    async def record(self) -> None:
        """Give shares identities. In the others, store the replacement or that there is none."""
        older = [share async for share in self._shares.each() if not share.identity]
        shares = [one for one in older if not await self._assign_identity(one) and one.folder]
        vacant = [one for one in shares if not await self._record_replacement(one) and one.has_name]
        if vacant:
            await self._env.clock.sleep(GAP_S)
        for share in vacant:
            if not await self._record_replacement(share):
                await self._shares.update(share, has_name=False, seen_ns=self._client.now_ns())

    async def _assign_identity(self, share: Share) -> bool:
        """Returns False for a file that is gone."""
        with ignoring(errno.ENOENT):
            inode = await self.inode_of(share)
            identity = await self._identities.assign(inode, share.folder)
            since_ns = await self._shares.began_ns(share)
            await self._shares.update(share, inode=inode, identity=identity, since_ns=since_ns)
            return True
        return False

    async def _record_replacement(self, share: Share) -> bool:
        """Returns whether a shared file has the name."""
        now_ns, inode = self._client.now_ns(), await self.shared_at_name(share)
        if inode is not None and (inode != share.inode or not share.has_name):
            await self._shares.update(share, inode=inode, seen_ns=now_ns, has_name=True)
        return inode is not None

    async def _is_replacement(self, share: Share, found: Attributes) -> bool:
        if not stat.S_ISREG(found.mode) or found.uid not in (share.owner, share.maker):
            return False
        return not await self._is_exposed(share, found) and await self._follows(share, found)

    async def _follows(self, share: Share, found: Attributes) -> bool:
        """Whether the name has passed from the shared file to this one without a gap."""
        asked = ListLost(share.folder, ROOT, bytes.fromhex(share.name))
        reply = await self._client.cluster_call(asked, LostNames)
        lost = [one for one in reply.lost if one.lost_ns >= share.seen_ns and not one.renamed]
        if not share.has_name and all(one.inode != share.inode for one in lost):
            return False  # the shared file has not come back since
        if lost:
            return lost[-1].since_ns <= share.seen_ns + GAP_NS and _is_next(found, lost[-1])
        with ignoring(errno.ENOENT):
            old = await self._client.attributes(share.inode)
            return not old.nlink or found.btime_ns <= old.ctime_ns + GAP_NS  # renamed by then
        return True

    async def _is_exposed(self, share: Share, found: Attributes) -> bool:
        """Others may rename a file that they may not read. That must not share it with them."""
        folder = await self._client.attributes(share.folder)
        people = await self._people(folder, found)
        return any(may(folder, one, CHANGE) and not may(found, one, READ) for one in people)

    async def _people(self, *files: Attributes) -> list[Credentials]:
        """Return one user of each kind that the permissions of these files distinguish."""
        named = [entry for file in files for entry in acls.parse(file.acl)]
        uids = [*(one.uid for one in files), *(one.id for one in named if one.tag == acls.USER)]
        gids = [*(one.gid for one in files), *(one.id for one in named if one.tag == acls.GROUP)]
        people = [Credentials(STRANGER, gid) for gid in dict.fromkeys((STRANGER, *gids))]
        for uid in dict.fromkeys(uids):
            account = await self._accounts.find(uid)
            people.append(account.credentials if account else Credentials(uid, files[0].gid))
        return people


def _is_next(found: Attributes, lost: LostName) -> bool:
    """Whether the file has got the name when another one lost it, or just after that."""
    if found.btime_ns > lost.lost_ns + GAP_NS:
        return False
    is_new = found.btime_ns >= lost.lost_ns - GAP_NS
    return lost.how == How.REPLACED or is_new or found.ctime_ns <= lost.lost_ns + GAP_NS
