"""Changes the records in shard 0 that name a moved volume's directories and files.

These are shares and links, comments, favourites, notices, tokens, team folders, the names under
which people see shares, WebDAV's backups, and the audited folders. All of it can be repeated.
"""

from __future__ import annotations

import errno
from functools import partial

from msgspec.structs import replace

from dfs.admin import audit_settings
from dfs.client import Client
from dfs.client.paging import entries_of
from dfs.errors import ignoring
from dfs.files.documents import Documents
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.favourites import Favourites
from dfs.gateway.accounts.notices import Inbox, Notice, Notices
from dfs.gateway.accounts.registry import TEAMS
from dfs.gateway.accounts.shares import Share, Shares
from dfs.gateway.web import staged_backups
from dfs.gateway.web.comments import Comments
from dfs.gateway.web.shared_names import Reservations
from dfs.gateway.web.staged_backups import Backup
from dfs.messages.audit import AuditStatus, GetAudit
from dfs.messages.identities import FileIdentity
from dfs.moves.comparing import Successors


class RecordMover:
    def __init__(self, router: Client, successors: Successors) -> None:
        self._env, self._router = router.shared.env, router
        self._directories, self._identities = successors.directories, successors.identities
        self._accounts = Accounts(self._env, router)

    async def follow(self) -> None:
        await self._follow_names()  # first, or a gateway would give a moved share a new name
        await self._follow_shares()
        await self._follow_backups()
        await self._follow_teams()
        await self._follow_notices()
        numbers = {old: new.number for old, new in self._identities.items()}
        await Favourites(self._env, self._router).follow(numbers)

    async def follow_audit(self) -> None:
        status = await self._router.first_client.cluster_call(GetAudit(), AuditStatus)
        folders = tuple(self._directories.get(one, one) for one in status.settings.folders)
        if folders != status.settings.folders:
            await audit_settings.change(self._router, replace(status.settings, folders=folders))

    async def _follow_shares(self) -> None:
        shares = Shares(self._env, self._router)
        async for share in shares.each():
            if new := await self._successor(share):
                await shares.follow_identity(share, new)
        anchors = Comments(self._env, self._router, self._accounts).anchors
        async for anchor in anchors.each():
            if new := await self._successor(anchor):
                folder = anchor.folder and new.directory
                await anchors.update(anchor, identity=new.number, inode=new.holder, folder=folder)
        tokens = shares.tokens.documents
        async for name, token in tokens.each():
            if directory := self._directories.get(token.directory):
                await tokens.change(name, partial(replace, directory=directory))

    async def _successor(self, share: Share) -> FileIdentity | None:
        """A share from below level 9 may have no identity. Its file has to be at its name."""
        if share.identity:
            return self._identities.get(share.identity)
        if share.inode in self._directories:
            return FileIdentity(holder=self._directories[share.inode])
        folder, name = self._directories.get(share.folder), bytes.fromhex(share.name)
        with ignoring(errno.ENOENT):
            if folder and (await self._router.lookup(share.folder, name)).inode == share.inode:
                copy = await self._router.lookup(folder, name)
                return FileIdentity(holder=copy.inode, directory=folder)
        return None

    async def _follow_backups(self) -> None:
        """The record of a backup in the old copy ends at the gateways' next purge."""
        backups = Documents(self._env, self._router, Backup, staged_backups.FOLDER)
        async for inode, backup in backups.each():
            if new := self._identities.get(backup.identity):
                await backups.change(inode, partial(replace, identity=new.number))
        async for inode, backup in backups.each():
            if staging := self._directories.get(backup.staging):
                async for entry in entries_of(self._router, backup.staging):
                    if entry.attributes.inode == int(inode):
                        copy = await self._router.lookup(staging, entry.name)
                        await backups.add(str(copy.inode), replace(backup, staging=staging))

    async def _follow_teams(self) -> None:
        teams = Documents(self._env, self._router, int, TEAMS)
        for name, gid in (await teams.all()).items():
            if directory := self._directories.get(int(name)):
                await teams.add(str(directory), gid)
                await teams.remove(name)

    async def _follow_names(self) -> None:
        documents = Documents(self._env, self._router, Reservations, "shared-names")
        async for uid, known in documents.each():
            if self._reserved(known) != known:
                await documents.change(uid, self._reserved)

    def _reserved(self, known: Reservations) -> Reservations:
        return tuple(replace(one, keys=tuple(map(self._key, one.keys))) for one in known)

    def _key(self, key: str) -> str:
        kind, _, number = key.partition("-")
        if kind == "folder" and int(number) in self._directories:
            return f"folder-{self._directories[int(number)]}"
        if kind == "identity" and int(number) in self._identities:
            return f"identity-{self._identities[int(number)].number}"
        return key

    async def _follow_notices(self) -> None:
        inboxes = Notices(self._env, self._router, self._accounts).inboxes
        async for uid, inbox in inboxes.each():
            if self._inbox(inbox) != inbox:
                await inboxes.change(uid, self._inbox)

    def _inbox(self, inbox: Inbox) -> Inbox:
        return replace(inbox, notices=tuple(map(self._notice, inbox.notices)))

    def _notice(self, notice: Notice) -> Notice:
        if new := self._identities.get(notice.identity):
            folder = notice.folder and new.directory
            return replace(notice, identity=new.number, inode=new.holder, folder=folder)
        return replace(notice, inode=self._directories.get(notice.inode, notice.inode))
