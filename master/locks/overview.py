"""Shows operators the file locks that sessions hold or wait for."""

from collections.abc import Iterable
from itertools import islice

from dfs.messages.locks import GetLocks, Lock, LockedFile, LockOverview, SessionLock
from dfs.net.rpc import Handlers, Request
from dfs.net.rpc.service import at_work
from master.leases.overview import paths_found_soon
from master.locks import volumes
from master.locks.service import LockService
from master.locks.table import LockTable
from master.shared import Shared

FILES_MAX = 1000
ASKING_S = 0.5  # seconds to ask the sessions that keep locks


class LocksOverview:
    """The handler of `dfs lease locks`."""

    def __init__(self, shared: Shared, service: LockService, table: LockTable) -> None:
        self._env, self._tables = shared.env, shared.tables
        self._service, self._table = service, table

    def handlers(self) -> Handlers:
        return {GetLocks: self._list}

    async def _list(self, request: Request) -> LockOverview:
        message: GetLocks = request.message
        limit = max(0, min(message.limit, FILES_MAX))
        if message.volume:
            await at_work(self._env.clock, request, self._service.learn_volume(message.volume))
        else:
            with self._env.clock.move_on_after(ASKING_S):
                await self._service.ask_delegates(limit)
        files = {
            inode: file
            for inode, file in self._table.files.items()
            if file.held or file.line
            if not message.volume or volumes.is_in(self._tables, message.volume, inode)
        }
        order = sorted(files, key=lambda inode: (not files[inode].line, inode))
        chosen = list(islice(order, limit))
        paths = paths_found_soon(self._tables, chosen)
        listed = tuple(
            LockedFile(
                inode,
                paths.of_inode(inode),
                _with_sessions((s, it) for s, locks in files[inode].held.items() for it in locks),
                _with_sessions(files[inode].line),
            )
            for inode in chosen
        )
        return LockOverview(len(files), listed)


def _with_sessions(locks: Iterable[tuple[int, Lock]]) -> tuple[SessionLock, ...]:
    return tuple(SessionLock(session, lock) for session, lock in locks)
