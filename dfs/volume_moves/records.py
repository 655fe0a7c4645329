"""Changes the records in shard 0 that name a moved volume's directories and files.

These are the gateways' records (`dfs.files.records`), and the audited folders. All of it can be
repeated.
"""

from msgspec.structs import replace

from dfs.admin import audit_settings
from dfs.client import Client
from dfs.client.paging import entries_of
from dfs.files.documents import Documents
from dfs.files.records.schema import Copies
from dfs.files.records.upkeep import Records
from dfs.gateway.web.sharing import staged_backups
from dfs.gateway.web.sharing.staged_backups import Backup
from dfs.messages.audit import AuditStatus, GetAudit
from dfs.volume_moves.comparing import Successors


class RecordMover:
    def __init__(self, router: Client, successors: Successors) -> None:
        self._env, self._router = router.shared.env, router
        self._directories, self._identities = successors.directories, successors.identities

    async def follow(self) -> None:
        await Records(self._router).follow(Copies(self._directories, self._identities))
        await self._follow_backups()

    async def follow_audit(self) -> None:
        status = await self._router.first_client.cluster_call(GetAudit(), AuditStatus)
        folders = tuple(self._directories.get(one, one) for one in status.settings.folders)
        if folders != status.settings.folders:
            await audit_settings.change(self._router, replace(status.settings, folders=folders))

    async def _follow_backups(self) -> None:
        """A backup that has itself moved gets a new record. The gateways purge the old one."""
        backups = Documents(self._env, self._router, Backup, staged_backups.FOLDER)
        async for inode, backup in backups.each():
            if staging := self._directories.get(backup.staging):
                async for entry in entries_of(self._router, backup.staging):
                    if entry.attributes.inode == int(inode):
                        copy = await self._router.lookup(staging, entry.name)
                        await backups.add(str(copy.inode), replace(backup, staging=staging))
