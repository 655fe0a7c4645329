"""Takes dead data out of one master's files, when the leader asks for it (X14).

The log is trimmed first, then the store is rewritten, and last the copies that were made of the old
store go. The master serves meanwhile. The new store has the cleaning's number under "cleaned" (#)
in its table `raft`. A store that is fetched from another master has that master's number instead.

The store is also rewritten when most of its file is free, since LMDB never shortens a file.
"""

import logging
from functools import partial

from dfs.errors import Failure
from dfs.messages.erasure import CleanMaster, MasterCleaning
from dfs.net.rpc import Handlers, Request
from dfs.rules.namespace.records import key
from dfs.runtime import WriteBatch
from master.backup.dumps import Dumps
from master.backup.opening import STATE
from master.periodic import polling
from master.raft.snapshots import check_free_space, remove_store
from master.shared import Shared
from master.state.erasure import records
from master.store import META
from master.store_rewriting import Rewriting

log = logging.getLogger(__name__)

CLEANED, REWRITTEN = b"cleaned", "rewriting.mdb"
LOOK_S, IDLE_S, AGAIN_S = 0.2, 3600.0, 30.0
TRIMMING = "it trims its log"
# A state file with so much free space in it is rewritten. That copies a third of what it frees.
_SPARE_SHARE, _SPARE_LEAST_BYTES = 0.75, 4 << 20


class OwnFiles:
    """A job of every master."""

    def __init__(self, shared: Shared, dumps: Dumps) -> None:
        self._shared, self._dumps = shared, dumps
        self._env, self._raft, self._store = shared.env, shared.raft, shared.store
        self._path = f"{shared.config.data_dir}/{REWRITTEN}"
        self._asked = 0
        self._done = 0, 0  # a cleaning, and `Store.replacements` then
        self._step, self._left = "", tuple[str, ...]()
        self._again_at = 0.0  # monotonic
        self.job = polling(self._env, "own-files", self._work, lambda: IDLE_S, starts_at_once=True)

    def handlers(self) -> Handlers:
        return {CleanMaster: self._answer}

    def _answer(self, request: Request) -> MasterCleaning:
        number = request.message.cleaning
        if records.cleaning(self._store).ready != number or self._raft.is_installing:
            return MasterCleaning("it catches up with the leader")
        if self._is_done(number):
            return MasterCleaning("", left=self._left)
        if self._env.clock.monotonic() >= self._again_at:
            self._asked = number
            self.job.wake()
        return MasterCleaning(self._step or "it begins", needs_entries=self._step == TRIMMING)

    def _is_rewritten(self, number: int) -> bool:
        return self._store.get(META, CLEANED) == key(number)

    def _is_done(self, number: int) -> bool:
        return self._done == (number, self._store.replacements) and self._is_rewritten(number)

    async def _work(self) -> None:
        number, self._asked = self._asked, 0
        try:
            await self._remove_unfinished()
            if number and not self._is_done(number):
                await self._clean(number)
        except (OSError, Failure) as error:
            self._step = f"it cannot clean its files: {error}"
            self._asked, self._again_at = 0, self._env.clock.monotonic() + AGAIN_S
            log.info("%s: %s", self._env.name, self._step)
        if self.job.last_success_ns and not number:  # a master that starts has other work
            await self._shrink_if_due()

    async def _shrink_if_due(self) -> None:
        store = self._store
        try:
            size_bytes, spare_bytes = store.used_bytes(), store.spare_bytes()
            is_due = spare_bytes >= max(_SPARE_LEAST_BYTES, _SPARE_SHARE * size_bytes)
            if is_due and not self._raft.is_installing:
                await self._rewrite(WriteBatch(), store.replacements)
                text = "%s: its state file has shrunk from %d to %d bytes"
                log.info(text, self._env.name, size_bytes, store.used_bytes())
        except (OSError, Failure) as error:
            log.info("%s: its state file cannot shrink now: %s", self._env.name, error)

    async def _clean(self, number: int) -> None:
        if not self._is_rewritten(number):
            replacements = self._store.replacements
            self._step, applied = TRIMMING, self._raft.applied_index
            while not self._raft.trim_through(applied):
                await self._env.clock.sleep(LOOK_S)
            await self._raft.flush_all()
            self._step = "it rewrites its store"
            await self._rewrite(WriteBatch({META: {CLEANED: key(number)}}), replacements)
        replacements = self._store.replacements
        self._step = "it waits for a check or another master to finish with a copy of its store"
        async with self._shared.check_copy:
            pass
        while not await self._raft.remove_copies():
            await self._env.clock.sleep(LOOK_S)
        self._step = "it replaces its dumps"
        await self._dumps.replace_all()
        self._left = await self._env.run_blocking(self._set_aside, "snapshot")
        self._done, self._step = (number, replacements), ""
        log.info("%s: its store, log and dumps have no erased data any more", self._env.name)

    async def _rewrite(self, last: WriteBatch, replacements: int) -> None:
        config, store = self._shared.config, self._store
        length_bytes = store.used_bytes() - store.spare_bytes()
        check_free_space(
            self._env.disk, config.data_dir, length_bytes, config.limits.snapshot_reserve_bytes
        )
        rewriting = Rewriting(self._env, store, self._path, config, replacements)
        try:
            await rewriting.run(last, between_flushes=self._raft.request)
        except OSError, Failure:
            await self._remove_unfinished()
            raise
        await self._remove_unfinished()  # its lock file

    async def _remove_unfinished(self) -> None:
        await self._env.run_blocking(partial(remove_store, self._env.disk, self._path), "snapshot")

    def _set_aside(self) -> tuple[str, ...]:
        """Return the stores that a recovery or an upgrade has left to the operator."""
        directory = self._shared.config.data_dir
        names = self._env.disk.list_directory(directory)
        return tuple(f"{directory}/{name}" for name in names if name.startswith(f"{STATE}."))
