"""The long polls of sync clients: `wait` gives one answer, and `watch` a stream of them.

A quiet device gets an answer after each period of `WAIT_MAX_S`. That keeps proxies from closing
the connection, shows the device that it is alive, and moves its cursor on. In a stream a period
costs a fraction of a request, because the folder is looked up only when the rights may have ended.

A stream's status is sent before it waits. So it reports no error: it ends, and the client's next
request gets the error. Login and shares are checked before each line (`TransferGuard`).
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import suppress

import msgspec

from dfs.client.feed import Positions, positions_in, positions_text
from dfs.errors import Code, Failure, ignoring
from dfs.files.documents import noting_reads
from dfs.gateway.common.mirror import must_be_source
from dfs.gateway.web.api.sync import as_too_old, grounds_of, must_be_known
from dfs.gateway.web.call import Call
from dfs.gateway.web.errors import WebError, invalid
from dfs.gateway.web.sync.scope import Scope, answer, body_of
from dfs.gateway.web.waiting import Grounds
from dfs.http.connection import Response
from dfs.sync import messages

TOGETHER_S = 0.5  # periods end in groups, which costs less than waking the process for each
# The second header turns off nginx's buffering.
STREAM_HEADERS = {"Content-Type": "application/x-ndjson", "X-Accel-Buffering": "no"}


async def wait(call: Call) -> Response:
    poll = await _Poll.of(call)
    waited = await poll.period()
    if waited.has_changes:
        await poll.scope.confirm()
    return answer(waited)


async def watch(call: Call) -> Response:
    return Response(200, dict(STREAM_HEADERS), pieces=_lines(await _Poll.of(call)))


async def _lines(poll: _Poll) -> AsyncGenerator[bytes, None]:
    with suppress(Failure, WebError):
        for _ in range(poll.periods):
            waited = await poll.period()
            if waited.has_changes:
                await poll.check_rights()  # no hint arrives between two periods
            yield msgspec.json.encode(waited) + b"\n"
            if waited.has_changes or not poll.can_go_on():
                break


class _Poll:
    """One request that waits for changes below its top."""

    def __init__(self, scope: Scope, positions: Positions, periods: int) -> None:
        self.scope, self.periods = scope, periods
        self._parts, self._positions = scope.call.parts, positions
        self._grounds: Grounds | None = None  # None: they have to be read

    @classmethod
    async def of(cls, call: Call) -> _Poll:
        """Raises 400, 404 and 410."""
        wanted = await body_of(call, messages.Wait)
        scope = await Scope.for_waiting(call, wanted.top)
        positions = parsed_cursor(wanted.cursor)
        must_be_known(call, positions)
        return cls(scope, positions, min(wanted.periods, messages.PERIODS_MAX))

    async def period(self) -> messages.Waited:
        """Wait for a change, for `WAIT_MAX_S` at most. Raises WebError and Failure."""
        clock, has_changes = self._parts.env.clock, False
        period_s = messages.WAIT_MAX_S - clock.monotonic() % TOGETHER_S
        with as_too_old(), clock.move_on_after(period_s):
            has_changes = await self._until_changes()
        return messages.Waited(positions_text(self._positions), has_changes)

    async def _until_changes(self) -> bool:
        while True:
            if self._grounds is None:
                with noting_reads() as documents:
                    await self.scope.confirm()  # the end of a token or share is a change, too
                self._grounds = grounds_of(self.scope.top, documents)
            if await self._parts.feeds.wait(self._positions, self.scope.top.inode, self._grounds):
                return True
            self._grounds = None
            await self.check_rights()

    async def check_rights(self) -> None:
        """Raise 401 or 404 if the top may no longer be listed, also after a chmod further up."""
        await self.scope.confirm()
        self.scope = await Scope.for_waiting(self.scope.call, self.scope.top.inode)

    def can_go_on(self) -> bool:
        """Whether the top's shard is still reached. Raises what a new request would get."""
        client = self._parts.client
        must_be_source(client)
        must_be_known(self.scope.call, self._positions)
        return client.known_client(self.scope.top.inode).shared.leases.valid()


def parsed_cursor(cursor: str) -> Positions:
    """Raises 400."""
    with ignoring(Code.CONFIG):
        return positions_in(cursor)
    raise invalid("That is no cursor.", "Begin without one.")
