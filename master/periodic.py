"""The periodic jobs of a leader.

A bug in one ends the master, unlike in a gateway: its memory may be wrong by then, and another
master can take over. Lasting problems are no warnings, since `dfs status` reports their causes.
"""

import logging
from collections.abc import Awaitable, Callable

from dfs.runtime import Env
from dfs.tasks.periodic import Periodic


class LeaderJob(Periodic):
    _STOPS_ON_BUGS = True
    _LASTING_LEVEL = logging.INFO


def polling(
    env: Env,
    name: str,
    once: Callable[[], Awaitable[object]],
    interval_s: Callable[[], float],
    *,
    starts_at_once: bool = False,
) -> LeaderJob:
    """Return a job whose passes handle their own failures, so that any exception is a bug."""
    return LeaderJob(env, name, once, interval_s, starts_at_once=starts_at_once, expected=())
