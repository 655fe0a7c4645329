"""Makes a volume read-only without losing a change that a client has answered (S11).

First `Hold.CLOSING` is committed, under which no leader grants ownership in the volume. Then all
its owners are recalled, which write out what they have. `Hold.READ_ONLY` enters the log in a step
in which none is left. After a failover the request is simply repeated.
"""

import errno

from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.shards import Hold, HoldVolume
from dfs.net.rpc import Handlers, Request
from dfs.net.rpc.service import at_work
from master.leases.committing import commit
from master.leases.leases import Leases
from master.shared import Shared
from master.state.volumes import volume_rows

RECALL_S = 120.0  # for owners to write out their data


class HoldService:
    """The handler of one leadership."""

    def __init__(self, shared: Shared, leases: Leases) -> None:
        self._clock, self._tables, self._leases = shared.env.clock, shared.tables, leases

    def handlers(self) -> Handlers:
        return {HoldVolume: self._hold}

    async def _hold(self, request: Request) -> Done:
        message: HoldVolume = request.message
        if message.hold >= Hold.READ_ONLY:
            await commit(self._leases, replace(message, hold=Hold.CLOSING))
            await at_work(self._clock, request, self._recall_owners(message.inode))
            message = replace(message, confirms=True)
        await commit(self._leases, message)
        return Done()

    async def _recall_owners(self, volume: int) -> None:
        with self._clock.move_on_after(RECALL_S):
            await self._leases.until_reported()
            while owned := self._owned_in(volume):
                self._leases.occupy(owned)  # or an owner's request would cross its recall
                try:
                    await self._leases.clear(owned)
                finally:
                    self._leases.release(owned)
            return
        text = "a client cannot write out its data of the volume: see `dfs status`"
        raise Failure(Code.ERRNO, text, errno=errno.EBUSY)

    def _owned_in(self, volume: int) -> list[int]:
        """After a failover, an inode without a row may be one that its owner is yet to commit.

        Its directory is owned too, and the recall of that commits it.
        """
        tags = {
            one: volume_rows.tag_of(self._tables, one) for one in self._leases.table.all_owned()
        }
        inside = {
            tag for tag in set(tags.values()) if volume_rows.covers(self._tables, volume, tag)
        }
        return [inode for inode, tag in tags.items() if tag in inside]
