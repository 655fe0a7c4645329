"""Counts a server's requests and bytes by client.

A client's counters outlast its connections for a while, so that short commands are seen, too.
"""

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

GONE_MAX = 256  # clients without a connection that are remembered


class ClientName(NamedTuple):
    host: str
    description: str
    credential: str
    volume: int


@dataclass(slots=True)
class Load:
    """The counters of one client. `serial` tells them from earlier ones of the same client."""

    serial: int = 0
    connections: int = 0
    requests: Counter[type] = field(default_factory=Counter)
    received_bytes: int = 0
    sent_bytes: int = 0
    throttled: int = 0


class Loads:
    """The counters of all clients of one server."""

    def __init__(self) -> None:
        self.by_client: dict[ClientName, Load] = {}
        self._gone: dict[ClientName, None] = {}  # oldest first

    def connect(self, name: ClientName, now_ns: int) -> Load:
        self._gone.pop(name, None)
        load = self.by_client.setdefault(name, Load(serial=now_ns))
        load.connections += 1
        return load

    def disconnect(self, name: ClientName) -> None:
        load = self.by_client[name]
        load.connections -= 1
        if not load.connections:
            self._gone[name] = None
        if len(self._gone) > GONE_MAX:
            oldest = next(iter(self._gone))
            del self._gone[oldest], self.by_client[oldest]
