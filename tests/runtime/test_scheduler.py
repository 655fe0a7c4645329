"""A task that waits in place delays nothing else. Its socket mostly has data, so no test hangs."""

# ruff: noqa: ASYNC100 -- a wait in place is no checkpoint, but has to notice these scopes

import signal
import socket
import threading

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from dfs.runtime.real import scheduler
from dfs.runtime.real.scheduler import SHARED_WAITS, InPlace
from tests.rpc.stage import run_as_daemon
from tests.simulation.taps import Taps


class Ready:
    """A socket with data, for which an idle loop waits in place."""

    def __init__(self, near: socket.socket, far: socket.socket, nursery: trio.Nursery) -> None:
        self.near, self.far, self.nursery = near, far, nursery
        self.in_place = InPlace(near.fileno())
        far.send(b"x")
        self.wait()

    def wait(self) -> bool:
        return self.in_place.wait(is_shared=False)


def holds(rule) -> bool:
    found = []

    async def main() -> None:
        near, far = socket.socketpair()
        with near, far:
            async with trio.open_nursery() as nursery:
                await wait_all_tasks_blocked()
                ready = Ready(near, far, nursery)
                assert ready.wait(), "has trio changed? See `TESTED_TRIO`"
                found.append(await rule(ready))
                nursery.cancel_scope.cancel()

    run_as_daemon(main)
    return found == [True]


async def a_scheduled_task_goes_first(ready: Ready) -> bool:
    ready.nursery.start_soon(trio.lowlevel.checkpoint)
    return not ready.wait()


async def the_rest_of_the_batch_goes_first(ready: Ready) -> bool:
    waited = []

    async def wait() -> None:
        waited.append(bool(waited) or ready.wait())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait)
        nursery.start_soon(wait)
    return not waited[0]


async def a_cancelled_task_does_not_wait(ready: Ready) -> bool:
    with trio.CancelScope() as scope:
        scope.cancel()
        return not ready.wait()


async def a_due_timer_goes_first(ready: Ready) -> bool:
    with trio.move_on_after(0.001) as scope:
        while trio.current_time() <= scope.deadline:
            pass
        return not ready.wait()


async def a_timer_ends_the_wait(ready: Ready) -> bool:
    ready.near.recv(1)
    with trio.move_on_after(0.01) as scope:
        return not ready.wait() and trio.current_time() >= scope.deadline


async def another_socket_goes_first(ready: Ready) -> bool:
    ready.nursery.start_soon(trio.lowlevel.wait_readable, ready.far)
    await wait_all_tasks_blocked()
    ready.near.send(b"x")
    return not ready.wait()


async def a_thread_goes_first(ready: Ready) -> bool:
    thread = threading.Thread(target=trio.lowlevel.current_trio_token().run_sync_soon, args=[int])
    thread.start()
    thread.join()
    return not ready.wait()


async def a_signal_goes_first(ready: Ready) -> bool:
    with trio.open_signal_receiver(signal.SIGUSR2) as signals:
        signal.raise_signal(signal.SIGUSR2)
        return not ready.wait() and await anext(signals) == signal.SIGUSR2


async def shared_waits_are_limited(ready: Ready) -> bool:
    waited = [ready.in_place.wait(is_shared=True) for _ in range(SHARED_WAITS + 1)]
    await trio.lowlevel.checkpoint()
    return waited == [True] * SHARED_WAITS + [False] and ready.in_place.wait(is_shared=True)


async def nobody_waits_for_a_closed_socket(ready: Ready) -> bool:
    ready.in_place.close()
    return not ready.wait()


MUTANTS = {
    a_scheduled_task_goes_first: (InPlace.wait, "if queue or", "if"),
    the_rest_of_the_batch_goes_first: (scheduler._RunQueue.clear, "len(self) == 1", "self"),
    a_cancelled_task_does_not_wait: (InPlace.wait, "if task._cancel", "if 0 and task._cancel"),
    a_due_timer_goes_first: (InPlace.wait, "else []", "else self._poll.poll(0)"),
    another_socket_goes_first: (InPlace.wait, "len(events) == 1", "True"),
    shared_waits_are_limited: (InPlace.wait, "shared_waits += 1", "shared_waits += 0"),
    nobody_waits_for_a_closed_socket: (InPlace.close, "self._runner = None", "pass"),
}


@pytest.mark.parametrize(
    "rule", [*MUTANTS, a_timer_ends_the_wait, a_thread_goes_first, a_signal_goes_first]
)
def test_rule(rule) -> None:
    assert holds(rule)


@pytest.mark.parametrize("rule", MUTANTS)
def test_the_mutant_of_a_rule_is_found(rule) -> None:
    with Taps() as taps:
        taps.edit(*MUTANTS[rule])
        assert not holds(rule)


def test_another_release_of_trio_is_left_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        near, far = socket.socketpair()
        with near, far:
            far.send(b"x")
            await wait_all_tasks_blocked()
            assert not InPlace(near.fileno()).wait(is_shared=True)

    monkeypatch.setattr(trio, "__version__", "9.0")
    run_as_daemon(main)
