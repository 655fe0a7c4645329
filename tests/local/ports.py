"""Chooses ports for test clusters that other test processes do not use at the same time.

It is not enough that a port is free. A cluster that is starting, or whose processes were killed,
does not hold its ports, and another `dfs local up` could take them. So each test process has its
own share of ports, and uses them in turn. Another run on this machine has the same shares, so the
latest choice is also claimed, by the name of an abstract socket.
"""

import itertools
import os
import random
import socket
from contextlib import ExitStack

from dfs.local.state import HOST, PORTS

_FROM, _TO = 12_000, 20_000  # below those that `dfs local up` chooses by itself
_SHARES = 4
_WORKER = os.environ.get("PYTEST_XDIST_WORKER", "gw0")
_share = range(_FROM, _TO, PORTS)[int(_WORKER.removeprefix("gw")) % _SHARES :: _SHARES]
# Other users may run tests on this machine, so the order is random.
_in_turn = itertools.cycle(random.sample(_share, len(_share)))
_claims = ExitStack()


def base_port() -> int:
    """Return a value for `--base-port` of a new cluster."""
    bases = itertools.islice(_in_turn, len(_share))
    free = (base for base in bases if all(map(_is_free, range(base, base + PORTS))))
    return next(filter(_claim, free))


def _claim(base: int) -> bool:
    """Give up the last claim. Returns whether nobody else has this one."""
    _claims.close()
    claim = _claims.enter_context(socket.socket(socket.AF_UNIX))
    try:
        claim.bind(f"\0dfs-test-ports-{base}")
    except OSError:
        return False
    return True


def _is_free(port: int) -> bool:
    """Whether nothing listens there, such as a server that an interrupted run has left."""
    with socket.socket() as tried:
        tried.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            tried.bind((HOST, port))
        except OSError:
            return False
    return True
