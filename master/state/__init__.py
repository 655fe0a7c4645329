"""The replicated state machine: all that every master stores and agrees on (invariants C3, C7).

`machine` applies log entries, which hold `commands`. `queries` reads the state, and `records`
describes every table. `sessions` ensures that each operation is applied exactly once. The packages
implement the commands by subject:

    files        what follows from changes of inodes and names
    chunks       the chunk map, replicas, and the registry of chunkservers
    packs        storage classes and packs
    quotas       limits and their use
    volumes      volumes, credentials and shards
    trash        lost names, versions, and restoring them
    snapshots    the catalog, and the old values of rows
    activity     the feed of changes, the audit trail, and alerts
    identities   ids that follow a file when it is replaced
    erasure      the removal of files from all history
    mirror       what a second site needs

All modules work on `master.tables.Tables` and use no clock, no randomness, no disk and no network.
"""

from master.state.machine import StateMachine

__all__ = ["StateMachine"]
