"""Stores replicas on disks: their files, their checksums, and damage.

- `store` knows all replicas, and `syncs` makes their changes durable. `datadir` has the replicas of
  one disk, and `changes` the work that concerns both a replica and its disk.
- `chunk_queues` serializes work on a chunk. `io_threads` chooses the thread that waits for a disk.
- `replica` changes a replica in an order that survives a stop at any moment: first its `headers`
  announce the change, then its `blocks` and their checksums (`block_table`) are written. `format`
  describes the file.
- `disk_scans` reads the disks at the start, from their `header_index`, which `indexing` updates.
- `disk_choice` places new replicas. `group_commit` and `read_order` save seeks.
- `damage` tracks blocks that do not match their checksums, and the reports to the leader.
- `quarantine` keeps files and blocks that cannot be used. `monitor` watches the disks.
- `moving` and `incoming` move replicas between disks. `background_sync` syncs ahead of large
  writes.
"""
