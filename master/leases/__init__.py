"""Leases on rows: which clients may answer from cached rows, and how rows change all the same.

`docs/internals/leases.md` describes the protocol. All of this belongs to one leadership.
- `book` knows which session holds which lease, and `holders` which sessions may hold any.
- `telling` puts together the rows that a client asks for.
- `gate` lets changes pass once no client caches the old rows. `speculative_state` tells it which
  rows an operation will change.
- `contention` counts which inodes several clients want, and `overdue` which recalls are unanswered.
- `overview` answers operators.
"""
