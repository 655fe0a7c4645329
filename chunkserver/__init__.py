"""The chunkserver: stores replicas of chunks, and is a link of write chains.

- `server` assembles a chunkserver; `command` runs it.
- `data_path` answers clients and other links. `chain` checks versions, and decides which link has
  failed. `fence` refuses writes of ended sessions.
- `leader` reports to the leading master and executes its commands. `listing` lists the replicas
  here. `masters` stores where the masters are. `epochs` detects restored copies of a disk.
- `disk` stores replicas, `resync` makes those of a chunk equal, and `scrub` verifies them.
"""
