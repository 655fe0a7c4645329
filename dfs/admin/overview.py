"""Gets the leader's view of the cluster, and changes the modes of chunkservers.

The operators' commands use an `Overview` to check a change, and then request it from the leader.
The leader checks it, too. The first check only gives better error messages.
"""

from dataclasses import dataclass

from dfs.admin import chunkservers
from dfs.admin.chunkservers import Chunkserver
from dfs.admin.formatting import counted
from dfs.admin.operator import Operator
from dfs.errors import Code, Failure
from dfs.messages.cluster import (
    ClusterStatus,
    GetClusterStatus,
    GetRepairStatus,
    RemoveServer,
    RepairStatus,
    SetServerMode,
)
from dfs.messages.sessions import DropSession

_ELECTIONS = 3  # changes of leader between two requests before this fails


@dataclass(frozen=True)
class Overview:
    """The leader's view. `repair` is None if a direct query for it has failed."""

    status: ClusterStatus
    repair: RepairStatus | None

    @property
    def servers(self) -> tuple[Chunkserver, ...]:
        return chunkservers.joined(self.status, self.repair)


async def look(session: Operator) -> Overview:
    """Return the leader's view. Raises Failure when there is no leader for too long."""
    for _ in range(_ELECTIONS):
        repair = await session.client.cluster_call(GetRepairStatus(), RepairStatus)
        status = await session.client.cluster_call(GetClusterStatus(), ClusterStatus)
        if status.leader == status.master:
            return Overview(status, repair)
        # Any master answers that request with its own view. Only the leader answers this one:
        if session.client.shared.sessions.credential is None:  # a role has `GetRepairStatus` for it
            await session.client.attributes(session.client.root_inode)
    raise Failure(Code.UNAVAILABLE, "the leader changes too often to be asked; try again")


async def change(session: Operator, message: SetServerMode | RemoveServer | DropSession) -> None:
    """Request a change from the leader. Raises its Failure."""
    await session.client.cluster_call(message)


def must_be_removable(_view: Overview, server: Chunkserver) -> None:
    """Raise Failure, usually CONFIG, if the leader would refuse to remove the server."""
    if server.awaited:
        text = f"the leader is new and waits for {server.name} to register; try again in a moment"
        raise Failure(Code.UNAVAILABLE, text)
    if server.alive:
        text = f"{server.name} is alive: drain and stop it first (silent, it is dead in seconds)"
        raise Failure(Code.CONFIG, text)
    if server.replicas:
        holds = f"still holds {counted(server.replicas, 'chunk')}"
        text = f"{server.name} {holds}: `dfs node drain {server.id} --wait` has them copied"
        raise Failure(Code.CONFIG, text)
