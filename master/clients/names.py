"""Lists the names of an inode, and builds the index of names when it is first needed."""

import logging

import trio

from dfs.errors import Code, Failure
from dfs.messages.names import GetNames, Names
from dfs.net.rpc import Handlers, Request
from master.leases.leases import Leases
from master.shared import Shared
from master.state import trash
from master.state.commands import IndexNames
from master.state.files import name_index

log = logging.getLogger(__name__)

NAMES_LISTED = 64
INDEXED_AT_ONCE = 1000
WAIT_S = 0.5  # for the index, until a request is refused for now


class NameIndex:
    """The handler of `GetNames`, and the task that makes the index."""

    def __init__(self, shared: Shared, leases: Leases) -> None:
        self._env, self._tables, self._leases = shared.env, shared.tables, leases
        self._wanted, self._whole = trio.Event(), trio.Event()

    def handlers(self) -> Handlers:
        return {GetNames: self._list}

    def want(self) -> None:
        """Have the index made."""
        self._wanted.set()

    async def _list(self, request: Request) -> Names:
        message: GetNames = request.message
        if not name_index.is_whole(self._tables):
            self.want()
            if not await self._env.clock.wait(self._whole, WAIT_S):
                raise Failure(Code.OVERLOADED, "the index of names is being made")
        names_of = trash.lost_names if message.lost else name_index.names_of
        return Names(names_of(self._tables, message.inode, NAMES_LISTED))

    async def run(self) -> None:
        """Make the index once it is wanted."""
        await self._wanted.wait()
        while not name_index.is_whole(self._tables):
            try:
                await self._leases.propose(IndexNames(INDEXED_AT_ONCE))
            except Failure as failure:
                log.info("%s: the index of names waits: %s", self._env.name, failure.message)
                await self._env.clock.sleep(WAIT_S)
        self._whole.set()
