"""The leader keeps enough replicas of every chunk, and knows where they are.

- `dfs.rules.chunk.redundancy` says how many replicas are enough.
- `servers` knows the chunkservers and sends them orders. `fleet` judges them for repair, and
  `placement` chooses servers for new chunks.
- `reports` and `replica_audit` find missing or wrong replicas; `replica_notes` lists them.
- `resync` makes the members of a set equal, and `repair` replaces members. `resync_plan` and
  `repair_plan` make the decisions, without I/O.
- `work_queue` orders and limits their work.
- `drain` empties disks, and `deletions` deletes replicas that no chunk needs.
- `disaster_recovery` rebuilds the chunk map after a loss of the masters.
"""
