"""The objects that all parts of a master share, whether it leads or not."""

from dataclasses import dataclass, field

import trio

from dfs.config import Master, MasterLimits
from dfs.errors import Failure
from dfs.net.rpc import Endpoint
from dfs.rules.namespace.tables import Tables
from dfs.runtime import Env
from master.meter import MasterMeter
from master.raft import RaftNode
from master.state import clock_jumps
from master.state.recovery import recovering
from master.store import Store


@dataclass(frozen=True, slots=True)
class Shared:
    """The shared objects of one master, for the lifetime of its process."""

    env: Env
    endpoint: Endpoint
    config: Master
    raft: RaftNode
    store: Store
    meter: MasterMeter = field(default_factory=MasterMeter)
    # Held by the check that has made a copy of the state on disk. If its leadership ends, it still
    # has to delete the copy before a check of the next leadership can start.
    check_copy: trio.Lock = field(default_factory=trio.Lock)

    @property
    def tables(self) -> Tables:
        """The replicated state, for reading."""
        return self.store

    @property
    def limits(self) -> MasterLimits:
        return self.config.limits

    def may_change_chunks(self) -> bool:
        """Whether the chunk map can be relied on: Raft has its lease, and no recovery runs."""
        return self.raft.may_read() and recovering(self.store) is None

    def exit_if_dispensable(self, unreadable: Failure) -> None:
        """Leave an unreadable row to other masters, if they have a majority without this one."""
        if self.raft.is_dispensable():
            self.env.fatal(f"this master cannot read its own state: {unreadable.message}")

    def retention_ns(self) -> int:
        """The time by which kept things expire. A recent clock jump does not count."""
        return clock_jumps.steady_ns(
            self.store, self.raft.clock.now_ns(), self.limits.clock_doubt_s
        )
