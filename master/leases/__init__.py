"""Leases on rows: which clients may cache rows, and how caches are invalidated before a change.

`docs/internals/leases.md` describes the protocol. All state here ends with the leadership. Terms:
- A *recall* asks a client to commit its changes of an inode, and to invalidate rows of it.
- The *owner* of an inode holds the only lease on it, and may change it before it commits.
- An inode is *busy* while a change of it is pending. Nobody gets a new lease on it then.
- A session *reports* its leases to each new leader, and on each new connection.
- A session is *silent* if it has sent no heartbeat for the leases' time to live.
- A *postponed* request is refused with OVERLOADED, and its client sends it again.

The modules:
- `table` knows which session holds which lease, and `holders` which sessions may hold any.
- `leases` recalls leases, and `grants` grants them with the rows that `row_replies` collects.
- `gate` lets changes pass once no client caches the old rows. `speculative_state` computes which
  rows an operation will change.
- `contention` counts which inodes several clients want, and `overdue` which recalls are unanswered.
- `sessions` knows which clients are alive, and what they have open.
- `size_recovery` commits the deferred sizes of dead clients. `overview` answers operators.
"""
