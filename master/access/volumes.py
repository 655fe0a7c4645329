"""Answers administrators who make, remove and list volumes."""

from collections import defaultdict
from itertools import islice

from dfs.messages.credentials import CredentialState
from dfs.messages.volumes import GetVolumes, SetVolume, Volumes, VolumeStatus
from dfs.net.rpc import Handlers, Request
from master.access.space import SpaceGuard
from master.leases.committing import commit
from master.leases.leases import Leases
from master.leases.overview import paths_found_soon
from master.shared import Shared
from master.state.quotas import quota_use
from master.state.volumes import credentials, volume_holds, volume_rows

PAGE_VOLUMES = 500


class VolumeService:
    def __init__(self, shared: Shared, leases: Leases, space: SpaceGuard) -> None:
        self._tables = shared.tables
        self._leases = leases
        self._space = space

    def handlers(self) -> Handlers:
        return {SetVolume: self._set, GetVolumes: self._list}

    async def _set(self, request: Request) -> object:
        return await commit(self._leases, request.message)

    def _list(self, request: Request) -> Volumes:
        message: GetVolumes = request.message
        found = list(islice(volume_rows.listed(self._tables, max(0, message.after)), PAGE_VOLUMES))
        paths = paths_found_soon(self._tables, [volume.inode for volume in found])
        names = defaultdict[int, list[str]](list)
        for record in credentials.records(self._tables):
            if record.state is not CredentialState.REVOKED:
                names[record.credential.volume].append(record.credential.name)
        listed = []
        for volume in found:
            # A directory in the trash has no quota.
            quota = quota_use.find(self._tables, volume.inode) or quota_use.Quota(volume.inode)
            status = VolumeStatus(
                inode=volume.inode,
                path=paths.of_inode(volume.inode),
                is_ready=volume.is_ready,
                bytes_used=quota.bytes_used,
                bytes_max=quota.bytes_max,
                files_used=quota.files_used,
                files_max=quota.files_max,
                retained_max=volume.retained_limit(quota.bytes_max),
                credentials=tuple(names[volume.inode]),
                blocked=self._space.why_blocked(volume.inode),
                region=volume_rows.region_of(self._tables, volume.inode),
                hold=volume_holds.of_tag(self._tables, volume.inode),
            )
            listed.append(status)
        return Volumes(tuple(listed), len(found) < PAGE_VOLUMES)
