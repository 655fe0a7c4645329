"""Decides what a master's next flush writes, and carries it out.

Changes of the log, the term and the vote are flushed before any message relies on them. Applied
state needs no flush at once, since the log has it. It is written after `apply_flush_s`, so most
flushes write only new entries. A master whose disk refuses a flush ends.
"""

import math
from typing import NoReturn

from dfs.config import Master
from dfs.errors import Failure
from dfs.runtime import Env
from master.raft.core import Core
from master.store import JOURNAL, Store


class Flusher:
    """Flushes the store of one Raft node. The log does not change during a flush."""

    def __init__(self, env: Env, config: Master, store: Store) -> None:
        self._env = env
        self._config = config
        self._store = store
        self.is_wanted = False  # the next flush is to write everything
        self._state_due_at = math.inf

    def state_due_at(self, now: float) -> float:
        """The `monotonic` time at which the applied state has to be flushed."""
        if not self._store.dirty:
            self._state_due_at = math.inf
        elif self._state_due_at == math.inf:
            self._state_due_at = now + self._config.raft.apply_flush_s
        return self._state_due_at

    async def flush(self, core: Core | None) -> None:
        """Flush what must be durable before messages are sent, and what has waited long enough."""
        now = self._env.clock.monotonic()
        whole = self.is_wanted or self._store.full or now >= self.state_due_at(now)
        if not whole and (core is None or not core.journal.dirty):
            return
        self.is_wanted = False
        last_index = 0 if core is None else core.journal.last_index
        try:
            await self._store.flush(self._env, self._begin(core, whole=whole))
        except (OSError, Failure) as error:
            self._refused(error)
        if core is not None:
            core.flushed(last_index)

    def flush_log_now(self, core: Core) -> None:
        """Flush the log without leaving the event loop."""
        try:
            self._store.flush_now(self._env, self._begin(core, whole=False))
        except (OSError, Failure) as error:
            self._refused(error)
        core.flushed(core.journal.last_index)

    def _begin(self, core: Core | None, *, whole: bool) -> str | None:
        """Return the only table that has to be written; None for all."""
        if core is not None:
            whole = whole or not core.journal.has_only_grown
            core.journal.flush_begins()
        if not whole:
            return JOURNAL
        self._state_due_at = math.inf
        return None

    def _refused(self, error: Exception) -> NoReturn:
        self._env.fatal(
            f"the disk refused the Raft log: {error}; what was acknowledged is safe: "
            f"see to the disk of {self._config.data_dir} and start this master again"
        )
