"""Waits for the kernel's next request, with less overhead than pyfuse3.

pyfuse3 runs up to `max_tasks` tasks. Each waits until /dev/fuse is readable, reads one request and
handles it. pyfuse3's own waiter takes a lock, registers with epoll and reschedules for every
request, which costs about 20 µs. The waiter in this module polls first: if there is a request
already, the task goes on at once. After an answer it keeps polling for 50 µs. A busy program asks
again as soon as it is awake, and to sleep and be woken costs as much. Then it blocks without
returning to the event loop, if that is idle (`dfs.runtime.real.scheduler`).

The waiter replaces two private functions of pyfuse3, which pyfuse3 looks up by name at each use.
If a name is missing, the mount runs with pyfuse3's waiter.

The read that follows may block the whole event loop if there is nothing to read. So these rules
must hold:
1. Between the poll that has found a request and the return of `wait` nothing is awaited.
2. If a task leaves with a request and nobody watches the descriptor, one parked task is woken to
   watch it. Otherwise new requests would wait for the first task's handler.
3. A task that keeps finding requests yields now and then, so that other tasks run.
4. Requests go to as few tasks as possible. pyfuse3 asks for another task with each request, up to
   `max_tasks`. The waiter starts one of these only when rule 2 finds no parked task. While a FUSE
   notification about an open file is in flight, there is no such limit: any unread request may hold
   a lock that the notification waits for (`fuse.coherence`).
5. When the connection has ended (error condition on the descriptor, an aborted read, `end`, or
   pyfuse3 closing it), all tasks return. Otherwise pyfuse3's main would never return, or would
   raise before the mount has made its data durable.

If a caller dies between the poll and the read, the kernel withdraws its request. The read then
returns at once (`fuse.calls.never_block`), unless the compiled part is missing.

When a run of small writes is due, it gets the requests first (`fuse.runs`). So does a run of reads,
and reads that lanes have returned come before all others (`fuse.lanes.kernel_reads`).
"""

import logging
import os
import select
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial

import pyfuse3
import trio

from dfs.runtime.real.scheduler import InPlace
from fuse import calls
from fuse.callers.killed_callers import OF_PYFUSE3
from fuse.coherence.notices import Notices
from fuse.lanes.kernel_reads import KernelReads
from fuse.runs import Runs

log = logging.getLogger(__name__)

STOCK_NAME, LOOP_NAME = "_wait_fuse_readable", "_session_loop"
REQUESTS_PER_YIELD = 32  # at some 15 µs each, other tasks wait half a millisecond at most
LOOKS_MAX = 20
# Polls after an answer, of a little less than 1 µs each. With a single processor the programs need
# that time.
LOOKS_ON = 60 if len(os.sched_getaffinity(0)) > 1 else 0
_ENDED = select.POLLERR | select.POLLHUP | select.POLLNVAL

Loop = Callable[..., Awaitable[None]]  # of a task: it gets a nursery for more tasks, and limits


class Waiter:
    """Gives the requests that arrive at one descriptor to the tasks that call `wait`."""

    def __init__(self, descriptor: int, runs: Runs | None = None) -> None:
        self._runs = runs or Runs(lambda handle, flags: False)
        self._descriptor = descriptor
        self._poll = select.poll()
        self._poll.register(descriptor, select.POLLIN)
        self._in_place = InPlace(descriptor)
        self._parked: deque[trio.lowlevel.Task] = deque()
        self._nursery: trio.Nursery | None = None
        self._unstarted: deque[tuple[Loop, str]] = deque()
        self._watched = False  # a task is in wait_readable, or was woken to go there
        self._ended = False
        self.ended = trio.Event()  # set when `_ended` becomes true
        self.has_request = False  # a request was put back, which polling does not show
        self.is_paused = False  # permanently: further requests stay in the kernel
        self._since_yield = 0
        self._looks_on = 0  # polls left since the last request
        self._lanes: KernelReads | None = None
        self._is_asleep = False  # a task is in wait_readable, and `_wake` has not ended that
        self._notices: Notices | None = None
        self._another: Loop | None = None  # starts a task beyond pyfuse3's limit
        self._tasks = self._tasks_max = 0

    def use_lanes(self, lanes: KernelReads) -> None:
        self._lanes = lanes
        lanes.on_taken = self._stop_looking
        lanes.on_returned = self._wake

    def use_notices(self, notices: Notices) -> None:
        self._notices = notices
        notices.on_sent = self._hand_over

    async def run_task(self, loop: Loop, nursery: trio.Nursery | Waiter, *limits: int) -> None:
        """Run the loop of one of pyfuse3's tasks, with this waiter as its nursery."""
        if isinstance(nursery, trio.Nursery):
            self._nursery, self._tasks, self._tasks_max = nursery, 1, max(limits, default=0)
            self._another = partial(self.run_task, loop, self, *limits)
        self._watched = False  # this task was to watch; `wait` decides anew
        try:
            await loop(self, *limits)
        except ConnectionAbortedError:  # from a read while the kernel ends the connection
            self.end()

    def start_soon(self, loop: Loop, *arguments: object, name: str) -> None:
        """Start another task when it is needed."""
        self._unstarted.append((partial(loop, *arguments), name))
        self._hand_over()

    async def wait(self) -> bool:
        """Returns True when a request can be read at once, False when there will be no more."""
        while not self._ended:
            if self._since_yield >= REQUESTS_PER_YIELD:
                self._since_yield = 0
                await trio.lowlevel.cancel_shielded_checkpoint()
                continue
            if self._lanes and self._lanes.is_due and self._serve_lanes(self._lanes):
                continue
            if self.has_request or self._is_readable():
                if self.is_paused:
                    await trio.sleep_forever()
                is_put_back, self.has_request = self.has_request, False
                if self._runs.is_due and not is_put_back and not self._run():
                    continue
                self._runs.requests += 1
                self._since_yield += 1
                self._hand_over()
                return True
            if not self._ended and not (self._watched and self._in_place.wait(is_shared=True)):
                await (self._park() if self._watched else self._watch())
                self._looks_on = 0  # this task has answered nothing, and others may have work
        return False

    async def until_read(self) -> None:
        """Return when the present requests have been begun, or after a number of attempts."""
        for _ in range(LOOKS_MAX):
            if not self._poll.poll(0) or self._ended:
                return
            await trio.lowlevel.checkpoint()

    def end(self) -> None:
        """Let all tasks return: there will be no more requests."""
        self._ended = True
        self.ended.set()
        while self._parked:
            trio.lowlevel.reschedule(self._parked.popleft())

    def _is_readable(self) -> bool:
        """Poll briefly for a request. Detects the end of the connection."""
        events = self._poll.poll(0)
        while not events and self._looks_on:
            self._looks_on -= 1
            events = self._poll.poll(0)
        if not events:
            return False
        self._looks_on = LOOKS_ON
        if events[0][1] & _ENDED:
            self.end()
            return False
        return True

    def _run(self) -> bool:
        """Let a run take requests. Returns whether one is left for this task."""
        before = self._runs.writes + self._runs.questions
        is_left = self._runs.answer(self._descriptor)
        self._since_yield += 1 + self._runs.writes + self._runs.questions - before
        if not is_left:
            self._looks_on = 0  # the run has polled already
        return is_left

    def _serve_lanes(self, lanes: KernelReads) -> bool:
        """Returns True if lanes have taken requests, and left none for this task."""
        if self.has_request or self.is_paused:
            return False
        taken, left = lanes.next_request(self._in_place)
        self._since_yield += taken
        if left:
            calls.put_back(left)
            self.has_request = True
        return taken > 0 and not left

    def _stop_looking(self) -> None:
        """Stop polling: a lane has the program's read, so no next request follows at once."""
        self._looks_on = 0

    def _wake(self) -> None:
        """Wake the watching task. A cancel scope would add overhead to each of its waits."""
        if self._is_asleep and not self._ended:
            self._is_asleep = False
            trio.lowlevel.notify_closing(self._descriptor)

    def _hand_over(self) -> None:
        """Have another task watch the descriptor while the current one is busy."""
        if self._watched or self._ended:
            return
        is_full = 0 < self._tasks_max <= self._tasks - len(self._parked)
        if is_full and not (self._notices and self._notices.in_flight):
            return
        if self._parked:
            self._watched = True
            trio.lowlevel.reschedule(self._parked.pop())
        elif self._unstarted:
            self._start(*self._unstarted.popleft())
        elif is_full and self._another is not None:
            self._start(self._another, f"{OF_PYFUSE3}{self._tasks + 1}")

    def _start(self, loop: Loop, name: str) -> None:
        if self._nursery is not None:
            self._watched = True
            self._tasks += 1
            self._nursery.start_soon(loop, name=name)

    async def _watch(self) -> None:
        self._watched = self._is_asleep = True
        self._since_yield = 0
        try:
            await trio.lowlevel.wait_readable(self._descriptor)
        except trio.ClosedResourceError:
            if self._is_asleep:
                self.end()
        finally:
            self._watched = self._is_asleep = False

    async def _park(self) -> None:
        """Sleep until woken. The woken task then watches the descriptor."""
        task = trio.lowlevel.current_task()
        self._parked.append(task)

        def abort(_: object) -> trio.lowlevel.Abort:
            self._parked.remove(task)
            return trio.lowlevel.Abort.SUCCEEDED

        await trio.lowlevel.wait_task_rescheduled(abort)
        self._watched = False  # this task was to watch; `wait` decides anew


@contextmanager
def installed(descriptor: int | None, runs: Runs | None = None) -> Iterator[Waiter | None]:
    """Make pyfuse3 wait through a `Waiter` of its descriptor.

    Yields None if that is not possible.
    """
    stock, loop = getattr(pyfuse3, STOCK_NAME, None), getattr(pyfuse3, LOOP_NAME, None)
    if stock is None or loop is None or descriptor is None:
        log.warning(
            "this pyfuse3 (%s) cannot take the faster waiter: using its own", pyfuse3.__version__
        )
        yield None
        return
    waiter = Waiter(descriptor, runs)
    setattr(pyfuse3, STOCK_NAME, waiter.wait)
    setattr(pyfuse3, LOOP_NAME, partial(waiter.run_task, loop))
    try:
        yield waiter
    finally:
        setattr(pyfuse3, STOCK_NAME, stock)
        setattr(pyfuse3, LOOP_NAME, loop)
