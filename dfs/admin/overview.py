"""Gets the leader's view of the cluster, and changes the modes of chunkservers.

The operators' commands use an `Overview` to check a change, and then request it from the leader.
The leader checks it, too. The first check only gives better error messages.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from dfs.admin import chunkservers
from dfs.admin.chunkservers import Chunkserver
from dfs.admin.formatting import counted
from dfs.admin.operator import Operator
from dfs.errors import Code, Failure, ignoring
from dfs.messages.cluster import (
    ClusterStatus,
    GetClusterStatus,
    GetRepairStatus,
    RemoveServer,
    RepairStatus,
    SetServerMode,
)
from dfs.messages.sessions import DropSession
from dfs.rpc.codec import Message

_ELECTIONS = 3  # changes of leader between two requests before this fails


@dataclass(frozen=True)
class Overview:
    """The leader's view. `repair` is None if the leader is too old to send it."""

    status: ClusterStatus
    repair: RepairStatus | None

    @property
    def servers(self) -> tuple[Chunkserver, ...]:
        return chunkservers.joined(self.status, self.repair)


async def look(session: Operator) -> Overview:
    """Return the leader's view. Raises Failure when there is no leader for too long."""
    for _ in range(_ELECTIONS):
        repair = await _repair(session)
        status = await session.client.cluster_call(GetClusterStatus(), ClusterStatus)
        if status.leader == status.master:
            return Overview(status, repair)
        # Any master answers that request with its own view. Only the leader answers this one:
        if session.client.shared.sessions.credential is None:  # a role has `_repair` for it
            await session.client.attributes(session.client.root_inode)
    raise Failure(Code.UNAVAILABLE, "the leader changes too often to be asked; try again")


async def _repair(session: Operator) -> RepairStatus | None:
    with ignoring(Code.BAD_MESSAGE):
        return await session.client.cluster_call(GetRepairStatus(), RepairStatus)
    return None


async def change(session: Operator, message: SetServerMode | RemoveServer | DropSession) -> None:
    """Request a change from the leader. Raises its Failure."""
    await ask(session, message)


async def ask(session: Operator, message: Message) -> Any:
    """Return the leader's answer.

    Raises its Failure, with a hint if it does not know the message.
    """
    try:
        return await session.client.cluster_call(message)
    except Failure as failure:
        if failure.code is not Code.BAD_MESSAGE:
            raise
        text = f"the leader cannot do that, it may be of an older version: {failure.message}"
        raise Failure(Code.BAD_MESSAGE, text) from failure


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
