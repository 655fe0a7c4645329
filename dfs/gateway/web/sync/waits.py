"""The long polls of sync clients: `wait` gives one answer, and `watch` a stream of them.

A quiet device gets an answer after each period of `WAIT_MAX_S`. That keeps proxies from closing
the connection, shows the device that it is alive, and moves its cursor on.

In a stream a period costs a fraction of a request. Login and shares are checked for each. The top
is looked up again when the feed hints at a change of its rights, before a change is reported, and
every few periods, because a hint can be missed. The status is sent first, so an error is a line.
"""

import errno
import logging
from collections.abc import AsyncGenerator
from itertools import pairwise

import msgspec

from dfs.client import services
from dfs.client.feed import Positions, positions_in, positions_text
from dfs.client.shards.isolation import one_request
from dfs.errors import Code, Failure, ignoring
from dfs.files.documents import noting_reads
from dfs.gateway.common.mirror import is_mirror, must_be_source
from dfs.gateway.web.api.sync import as_too_old, grounds_of, must_be_known
from dfs.gateway.web.call import Call
from dfs.gateway.web.errors import WebError, internal, invalid, logged
from dfs.gateway.web.sync.scope import Scope, answer, body_of
from dfs.net.http.connection import Response
from dfs.remote.sync_protocol import messages
from dfs.rules.namespace.shard_inodes import shard_of

log = logging.getLogger(__name__)

TOGETHER_S = 0.5  # periods end in groups, which costs less than waking the process for each
PERIODS_PER_LOOKUP = 6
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


async def _lines(poll: _Poll) -> AsyncGenerator[bytes]:
    periods = min(poll.wanted.periods, messages.PERIODS_MAX)
    for left in range(periods, 0, -1):
        looks_up = left % PERIODS_PER_LOOKUP == 0
        waited = await _next_line(poll, is_first=left == periods, looks_up=looks_up)
        yield msgspec.json.encode(waited) + b"\n"
        if waited.has_changes or waited.error:
            break


async def _next_line(poll: _Poll, *, is_first: bool, looks_up: bool) -> messages.Waited:
    try:
        with one_request():
            if not is_first:
                await poll.renew(looks_up=looks_up)
            waited = await poll.period()
            if waited.has_changes:
                await poll.renew(looks_up=True)  # a hint may have been missed
            return waited
    except (Failure, WebError) as error:
        refusal = error if isinstance(error, WebError) else logged(error, "a sync stream")
    except Exception:  # the status is sent, so nobody else would report a bug
        log.exception("answering a sync stream")
        refusal = internal()
    return messages.Waited(poll.wanted.cursor, has_changes=False, error=refusal.code)


class _Poll:
    """One request that waits for changes below its top."""

    def __init__(self, wanted: messages.Wait, scope: Scope) -> None:
        self.wanted, self.scope = wanted, scope
        self._parts = scope.call.parts
        self._positions = parsed_cursor(wanted.cursor)
        self._documents, self._junctions = list[int](), list[int]()  # that the rights depend on
        self._is_in_doubt = False  # whether the top has to be looked up again

    @classmethod
    async def of(cls, call: Call) -> _Poll:
        """Raises 400, 404 and 410."""
        wanted = await body_of(call, messages.Wait)
        poll = cls(wanted, await Scope.for_waiting(call, wanted.top))
        poll._junctions = await _junctions_above(poll.scope)
        await poll.renew()
        return poll

    async def renew(self, *, looks_up: bool = False) -> None:
        """Raise what a new request would get. The top is looked up only if there is a reason."""
        call, client = self.scope.call, self._parts.client
        with noting_reads() as documents:
            await self.scope.confirm()
        self._documents = list(documents)
        must_be_source(client)
        must_be_known(call, self._positions)
        shard = client.known_client(self.scope.top.inode)
        has_leases = services.has_valid_leases(client, self.scope.top.inode)
        if looks_up or self._is_in_doubt or is_mirror(shard) or not has_leases:
            self.scope = await Scope.for_waiting(call, self.scope.top.inode)
            self._junctions = await _junctions_above(self.scope)
            self._is_in_doubt = False

    async def period(self) -> messages.Waited:
        """Wait for a change, for `WAIT_MAX_S` at most. Raises WebError and Failure."""
        clock, has_changes = self._parts.env.clock, False
        period_s = messages.WAIT_MAX_S - clock.monotonic() % TOGETHER_S
        with as_too_old(), clock.move_on_after(period_s):
            while not (has_changes := await self._is_woken_by_change()):
                self._is_in_doubt = True
                await self.renew()
        return messages.Waited(positions_text(self._positions), has_changes)

    async def _is_woken_by_change(self) -> bool:
        grounds = grounds_of(self.scope.top, self._documents + self._junctions)
        return await self._parts.feeds.wait(self._positions, self.scope.top.inode, grounds)


async def _junctions_above(scope: Scope) -> list[int]:
    """When a volume is renamed or moved, the feed reports its junction and not its root."""
    first_shard, found = scope.call.parts.client.first_client, list[int]()
    for above, step in pairwise(scope.top.ancestry):
        if shard_of(above.attributes.inode) != shard_of(step.attributes.inode):
            with ignoring(errno.ENOENT):  # it has just been renamed, and a later lookup finds out
                found.append((await first_shard.lookup(above.attributes.inode, step.name)).inode)
    return found


def parsed_cursor(cursor: str) -> Positions:
    """Raises 400."""
    with ignoring(Code.CONFIG):
        return positions_in(cursor)
    raise invalid("That is no cursor.", "Begin without one.")
