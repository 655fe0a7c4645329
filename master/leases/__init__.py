"""Leases on rows: which clients may cache rows, and how caches are invalidated before a change.

`docs/internals/leases.md` describes the protocol. All of this belongs to one leadership.
- `table` knows which session holds which lease, and `holders` which sessions may hold any.
- `leases` recalls leases, and `grants` grants them with the rows that `row_replies` collects.
- `gate` lets changes pass once no client caches the old rows. `speculative_state` computes which
  rows an operation will change.
- `contention` counts which inodes several clients want, and `overdue` which recalls are unanswered.
- `sessions` knows which clients are alive, and what they have open.
- `size_recovery` commits the deferred sizes of dead clients. `overview` answers operators.
"""
