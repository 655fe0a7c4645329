"""A plugin that makes a test's timeout count processor time, unless it starts real processes.

So a simulated test fails when it computes for too long, and not when the machine is busy. A test
that blocks uses no processor time; a much longer limit of elapsed time ends it.
"""

import signal

import pytest

BLOCKED_FACTOR = 10


@pytest.hookimpl(wrapper=True, optionalhook=True)
def pytest_timeout_set_timer(item: pytest.Item, settings):
    result = yield
    is_armed = signal.getitimer(signal.ITIMER_REAL)[0] > 0  # else pytest-timeout uses a thread
    if is_armed and not item.get_closest_marker("mount"):
        fail = signal.getsignal(signal.SIGALRM)

        def expire(number, frame):
            # Otherwise the other timer could interrupt pytest while it reports the failure.
            signal.setitimer(signal.ITIMER_PROF, 0)
            signal.setitimer(signal.ITIMER_REAL, 0)
            fail(number, frame)

        signal.signal(signal.SIGPROF, expire)
        signal.signal(signal.SIGALRM, expire)
        signal.setitimer(signal.ITIMER_PROF, settings.timeout)
        signal.setitimer(signal.ITIMER_REAL, settings.timeout * BLOCKED_FACTOR)
    return result


@pytest.hookimpl(tryfirst=True, optionalhook=True)
def pytest_timeout_cancel_timer() -> None:
    signal.setitimer(signal.ITIMER_PROF, 0)
