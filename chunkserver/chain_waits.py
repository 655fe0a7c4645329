"""Requests that wait for the next link of their chain, and whoever waits for them in turn.

The link before this one, or the client, gives a request up when it hears nothing of it for some
time. How long data takes behind this server depends on links that the sender does not see, and on
other writers who use them. So this server says of a request that it is at work on it as long as the
request waits for the next link, or behind another one for the same chunk that does. It does not say
so while its own disks keep a request waiting.

Each server judges the next link alone. When it gives that one up, all requests that wait for it
fail. So whoever hears that somebody is at work does not wait without end.
"""

from __future__ import annotations

from chunkserver.disk.chunk_queues import Turn
from dfs.rpc import Request
from dfs.rpc.calls import Call
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast


class _Waiting:
    def __init__(self, request: Request, since: float) -> None:
        self.request, self.since = request, since
        self.for_link = False
        self.call: Call | None = None  # to the next link

    @property
    def is_for_link(self) -> bool:
        return self.for_link and (self.call is None or self.call.result is None)


class WaitingRequests:
    """The requests for chains that this server works on, by their turns, the oldest first."""

    def __init__(self, env: Env, interval_s: float) -> None:
        self._env, self._interval_s = env, interval_s
        self._waiting: dict[Turn, _Waiting] = {}
        self._begun = Broadcast()  # there is a request

    def begin(self, turn: Turn, request: Request) -> None:
        """The server begins to work on a request."""
        self._waiting[turn] = _Waiting(request, self._env.clock.monotonic())
        self._begun.notify_all()

    def end(self, turn: Turn) -> None:
        """All that is done for the request is over."""
        del self._waiting[turn]

    def for_link(self, turn: Turn, *, waits: bool) -> None:
        """The request begins or ends to wait for the next link."""
        self._waiting[turn].for_link = waits

    def for_answer(self, turn: Turn, call: Call) -> None:
        """The request has gone to the next link. It waits for that until the answer is there."""
        self._waiting[turn].call = call

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            if not self._waiting:
                await self._begun.wait()
            await self._env.clock.sleep(self._interval_s)
            self._tell()

    def _tell(self) -> None:
        before = self._env.clock.monotonic() - self._interval_s
        held_up = {w.request.message.handle for w in self._waiting.values() if w.is_for_link}
        for waiting in self._waiting.values():
            if waiting.since > before:
                return
            if waiting.request.message.handle in held_up:
                waiting.request.is_at_work()
