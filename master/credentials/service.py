"""The leader's answers about credentials: to administrators, chunkservers and a mirror's link.

A revocation is committed first. From then on masters refuse the credential, and no chunkserver gets
another lease for it. It is answered when the last such lease has expired. A new leader assumes that
its predecessor gave one at the last moment, and drops the sessions that are left.
"""

from collections import Counter, defaultdict
from itertools import islice

from dfs.messages.common import Done
from dfs.messages.credentials import (
    ADMISSION_S,
    Admissions,
    Admitted,
    CopyCredentials,
    CreateCredential,
    CredentialList,
    GetAdmissions,
    LimitCredential,
    ListCredentials,
    ResumeCredential,
    RevokeCredential,
)
from dfs.net.rpc import Handlers, Request
from dfs.net.rpc.admission import limited_connections
from dfs.net.rpc.service import at_work
from master.credentials.byte_shares import ByteShares
from master.leases.committing import commit
from master.leases.leases import Leases
from master.shared import Shared
from master.state import founding, snapshots
from master.state.mirror.volumes import VolumeFollower
from master.state.volumes import credential_commands, credentials, volume_rows

MARGIN_S = 0.5  # for clocks that run at different rates, and for requests in progress
# Volumes without credentials that a mirror gets. It asks for all of them every few seconds.
_MIRRORED_VOLUMES_MAX = 10_000


class CredentialService:
    """The handlers of one leadership."""

    def __init__(self, shared: Shared, leases: Leases) -> None:
        self._tables = shared.tables
        self._clock = shared.env.clock
        self._now_ns = shared.raft.clock.now_ns
        self._endpoint = shared.endpoint
        self._leases = leases
        self._began_at = self._clock.boottime()
        self._used_at: dict[str, float] = {}  # when a server or a session last got a lease
        self._shares = defaultdict[str, ByteShares](ByteShares)
        self._volumes = VolumeFollower(shared.tables)

    def handlers(self) -> Handlers:
        return {
            CreateCredential: self._commit,
            LimitCredential: self._commit,
            ResumeCredential: self._commit,
            RevokeCredential: self._revoke,
            ListCredentials: self._list,
            CopyCredentials: self._copy,
            GetAdmissions: self._admissions,
        }

    async def _commit(self, request: Request) -> object:
        return await commit(self._leases, request.message)

    def _list(self, _: Request) -> CredentialList:
        sessions = Counter(credential.name for _, credential in credentials.sessions(self._tables))
        records = tuple(credentials.records(self._tables))
        found = (volume_rows.find(self._tables, record.credential.volume) for record in records)
        retained = {volume.inode: volume.retained_max for volume in found if volume}
        first = list(islice(volume_rows.listed(self._tables), _MIRRORED_VOLUMES_MAX))
        retained |= {volume.inode: volume.retained_max for volume in first if volume.is_ready}
        has_all = len(first) < _MIRRORED_VOLUMES_MAX
        return CredentialList(records, dict(sessions), tuple(retained.items()), has_all)

    async def _revoke(self, request: Request) -> Done:
        await self._commit(request)
        self.end_revoked()
        used_at = self._used_at.get(request.message.name, self._began_at)
        left_s = used_at + ADMISSION_S + MARGIN_S - self._clock.boottime()
        await at_work(self._clock, request, self._clock.sleep(max(0.0, left_s)))
        self._forget_dropped()
        return Done()

    def _forget_dropped(self) -> None:
        """Forget the credentials whose records have made way for new ones."""
        for by_name in (self._used_at, self._shares):
            if len(by_name) > 2 * credentials.RECORDS_MAX:
                for name in [one for one in by_name if not credentials.find(self._tables, one)]:
                    del by_name[name]

    def end_revoked(self) -> None:
        """Close the connections and drop the sessions of credentials that are not active."""
        for connection, credential in limited_connections(self._endpoint):
            if not credentials.is_active(self._tables, credential):
                connection.close()
        for session, credential in list(credentials.sessions(self._tables)):
            if not credentials.is_active(self._tables, credential):
                self._used_at[credential.name] = self._clock.boottime()
                self._leases.drop(session)

    async def _copy(self, request: Request) -> Done:
        for command in credential_commands.to_follow(self._tables, request.message.records):
            await commit(self._leases, command)
            request.is_at_work()
        self.end_revoked()
        for step in self._volumes.commands(request.message, self._now_ns()):
            await commit(self._leases, step)
            request.is_at_work()
        for limit in credential_commands.limits_to_follow(self._tables, request.message.retained):
            await commit(self._leases, limit)
            request.is_at_work()
        return Done()

    def _admissions(self, request: Request) -> Admissions:
        asked: GetAdmissions = request.message
        now = self._clock.boottime()
        admitted = []
        for name, used_bytes in asked.used_bytes.items():
            record = credentials.find(self._tables, name)
            if record is None:
                continue
            if record.is_active:
                self._used_at[name] = now
            shares = self._shares[name]
            shares.report(asked.server, used_bytes, now)
            share = shares.share(asked.server, record.limits.bytes_per_s, now)
            admitted.append(Admitted(record, 0 if record.is_draining(self._now_ns()) else share))
        frontier = snapshots.catalog(self._tables).frontier
        return Admissions(tuple(admitted), founding.id_of(self._tables), frontier, self._now_ns())
