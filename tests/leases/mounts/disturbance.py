"""Servers of a local cluster die of SIGKILL in turn, and come back."""

import os
import random
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

from tests.local.driver import Local

EVERY_S = 3.0
DEAD_S = 1.0


@contextmanager
def disturbed(cluster: Local) -> Iterator[Event]:
    """Meanwhile the leading master or a chunkserver is killed every few seconds.

    The event is set once the first one is back, or the killing has failed.
    """
    over, is_back = Event(), Event()
    with ThreadPoolExecutor(1) as pool:
        killing = pool.submit(_kill, cluster, over, is_back)
        killing.add_done_callback(lambda _: is_back.set())
        try:
            yield is_back
        finally:
            over.set()
            killing.result()


def _kill(cluster: Local, over: Event, is_back: Event) -> None:
    while not over.wait(EVERY_S):
        processes = cluster.status()["processes"]
        leaders = [p["pid"] for p in processes if p.get("leader")]
        servers = [p["pid"] for p in processes if p["role"] == "chunkserver" and p["alive"]]
        chosen = leaders if random.random() < 0.7 else servers[:1]
        for pid in chosen:
            os.kill(pid, signal.SIGKILL)
        over.wait(DEAD_S)
        cluster.ok("up")
        if chosen:
            is_back.set()
