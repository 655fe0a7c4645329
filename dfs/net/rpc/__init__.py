"""RPC: typed messages and raw payloads between nodes that have proven the cluster's key.

`serve` accepts connections, and `connect` makes one. `meet` only asks for the identity of the peer.
`Pool` shares one connection per address. On a connection both sides may call each other; see
`Connection`. Handlers are given by message class. Connections between machines are encrypted.

Modules, from the ground up: `codec` (messages to bytes), `frame` (the format of messages on the
wire), `auth`, `tls_contexts` and `handshake` (the proof of the key, and TLS), `key_report` (reports
which keys are in use), `inbox` and `outbox` (receive and send bytes), `calls` and `service` (the
calling and the answering half), `connection`, `server`, `pool`, `retry`. `endpoint` and `identity`
describe a node, `liveness` detects dead peers, `problem` carries errors, and `master_addresses` and
`wrong_cluster` help to find the right masters.
"""

from dfs.net.rpc.calls import Received
from dfs.net.rpc.connection import Connection
from dfs.net.rpc.endpoint import Endpoint
from dfs.net.rpc.identity import Identity
from dfs.net.rpc.pool import Pool
from dfs.net.rpc.retry import Backoff
from dfs.net.rpc.server import connect, meet, serve
from dfs.net.rpc.service import Handler, Handlers, Reply, Request

__all__ = [
    "Backoff",
    "Connection",
    "Endpoint",
    "Handler",
    "Handlers",
    "Identity",
    "Pool",
    "Received",
    "Reply",
    "Request",
    "connect",
    "meet",
    "serve",
]
