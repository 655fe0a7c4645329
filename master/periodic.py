"""The periodic jobs of a leader.

A bug in one ends the master, unlike in a gateway: its memory may be wrong by then, and another
master can take over. Lasting problems are no warnings, since `dfs status` reports their causes.
"""

from __future__ import annotations

import logging

from dfs.periodic import Periodic


class LeaderJob(Periodic):
    _STOPS_ON_BUGS = True
    _LASTING_LEVEL = logging.INFO
