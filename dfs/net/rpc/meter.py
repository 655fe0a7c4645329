"""The counters of a node's connections: calls and handled requests by kind of message.

`connection` and `service` add to these plain numbers in the event loop, and
`dfs.daemon.metrics.rpc` reads them. Kinds are classes of the message registry, so a peer cannot
create new ones.
"""

from dfs.daemon.metrics.instruments import Timings
from dfs.errors import Code
from dfs.net.rpc.load import Loads


class Kind(Timings):
    """One kind of message on one side: response times, and payload bytes in both directions."""

    __slots__ = ("received_bytes", "sent_bytes")

    def __init__(self) -> None:
        super().__init__()
        self.received_bytes = 0
        self.sent_bytes = 0


class Kinds(dict[type, Kind]):
    """Counters by class of the request, created with its first message."""

    def __missing__(self, message: type) -> Kind:
        made = self[message] = Kind()
        return made


class Meter:
    """The counters of one endpoint: `calls` that it made, `requests` that it handled."""

    def __init__(self) -> None:
        self.calls = Kinds()
        self.requests = Kinds()
        self.loads = Loads()
        self.failed_calls = dict.fromkeys(Code, 0)
        self.refusals = dict.fromkeys(Code, 0)
        self.strangers = 0  # connections of peers that could not prove the key
        self.in_clear = 0  # unencrypted connections with other machines
