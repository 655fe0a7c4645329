"""Sends progress reports for requests that wait for the next link of their chain.

The sender (the previous link, or the client) abandons a request when it hears nothing about it for
some time. But the time needed downstream depends on links that the sender does not see, and on
other writers. So this server reports progress while a request waits for the next link, or behind
another request for the same chunk that does. `chunkserver.disk_requests` reports the progress of
its disks.

Each server judges only the next link. When that times out, all requests that wait for it fail. So
progress reports never keep a sender waiting for ever.
"""

from collections.abc import Callable

from chunkserver.disk.chunk_queues import Turn
from dfs.net.rpc import Request
from dfs.net.rpc.calls import Call
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast


class _Waiting:
    def __init__(self, request: Request, since: float) -> None:
        self.request, self.since = request, since
        self.for_link = False
        self.call: Call | None = None  # to the next link
        self.is_forwarded = False  # or about to be
        self.leave_window: Callable[[], None] | None = None

    @property
    def is_answered(self) -> bool:
        return self.call is not None and self.call.result is not None

    @property
    def is_for_link(self) -> bool:
        return self.for_link and not self.is_answered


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
        waiting = self._waiting[turn]
        waiting.for_link, waiting.is_forwarded = waits, True

    def holds_window(self, turn: Turn, leave: Callable[[], None]) -> None:
        """The request has a place in its link's window, until `leave_window`."""
        self._waiting[turn].leave_window = leave

    def leave_window(self, turn: Turn) -> None:
        waiting = self._waiting[turn]
        leave, waiting.leave_window = waiting.leave_window, None
        if leave is not None:
            leave()

    def is_forwarding(self, handle: int) -> bool:
        """Whether a request for that chunk is on its way to the next link."""
        of_chunk = (w for w in self._waiting.values() if w.request.message.handle == handle)
        return any(waiting.is_forwarded and not waiting.is_answered for waiting in of_chunk)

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
            for turn, waiting in self._waiting.items():
                if waiting.is_answered:  # it waits for a disk, and must not hold up the link
                    self.leave_window(turn)

    def _report_progress(self) -> None:
        before = self._env.clock.monotonic() - self._interval_s
        held_up = {w.request.message.handle for w in self._waiting.values() if w.is_for_link}
        for waiting in self._waiting.values():
            if waiting.since > before:
                return
            if waiting.request.message.handle in held_up:
                waiting.request.is_at_work()
