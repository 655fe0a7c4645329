"""Waits until real processes have done something, and leaves them the processor meanwhile."""

import threading
import time
from collections.abc import Callable

_PAUSE_S, _PAUSE_MAX_S = 0.02, 0.5


def until(condition: Callable[[], object], patience_s: float = 60.0):
    """Wait for a true result, and return it. Looking takes at most half of the time."""
    began = time.monotonic()
    while True:
        looked_at = time.monotonic()
        if result := condition():
            return result
        assert time.monotonic() - began < patience_s, "it did not come about"
        backoff_s = min((looked_at - began) / 5, _PAUSE_MAX_S)
        pause(max(_PAUSE_S, backoff_s, time.monotonic() - looked_at))


def pause(seconds: float) -> None:
    """Let the processes under test go on for a while; nothing that is judged waits for it."""
    threading.Event().wait(seconds)
