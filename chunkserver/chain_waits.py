"""Sends progress reports for requests that wait for the next link of their chain.

The sender (the previous link, or the client) abandons a request when it hears nothing about it for
some time. But the time needed downstream depends on links that the sender does not see, and on
other writers. So this server reports progress while a request waits for the next link, or behind
another request for the same chunk that does. It reports none while its own disks are the cause.

Each server judges only the next link. When that times out, all requests that wait for it fail. So
progress reports never keep a sender waiting for ever.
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
    """The chain requests in progress on this server, by their turns, oldest first."""

    def __init__(self, env: Env, interval_s: float) -> None:
        self._env, self._interval_s = env, interval_s
        self._waiting: dict[Turn, _Waiting] = {}
        self._begun = Broadcast()  # there is a request

    def begin(self, turn: Turn, request: Request) -> None:
        """The server begins to work on a request."""
        self._waiting[turn] = _Waiting(request, self._env.clock.monotonic())
        self._begun.notify_all()

    def end(self, turn: Turn) -> None:
        """The request is finished."""
        del self._waiting[turn]

    def for_link(self, turn: Turn, *, waits: bool) -> None:
        """The request starts or stops waiting for the next link."""
        self._waiting[turn].for_link = waits

    def for_answer(self, turn: Turn, call: Call) -> None:
        """The request has gone to the next link. It waits for that until the answer is there."""
        self._waiting[turn].call = call

    async def run(self) -> None:
        """Send progress reports until cancelled."""
        while True:
            if not self._waiting:
                await self._begun.wait()
            await self._env.clock.sleep(self._interval_s)
            self._report_progress()

    def _report_progress(self) -> None:
        before = self._env.clock.monotonic() - self._interval_s
        held_up = {w.request.message.handle for w in self._waiting.values() if w.is_for_link}
        for waiting in self._waiting.values():
            if waiting.since > before:
                return
            if waiting.request.message.handle in held_up:
                waiting.request.is_at_work()
