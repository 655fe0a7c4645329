"""The chunkserver: stores replicas of chunks, and is a link of write chains.

- `server` puts a chunkserver together.
- `data_path` answers clients and other links. `chain` checks versions, and decides which link has
  failed.
- `leader` reports to the leading master and takes its orders. `listing` lists the replicas here.
  `masters` stores where the masters are, and which group was replaced.
- `disk`, `settling` and `scrub` are packages of their own.
"""

import dfs  # noqa: F401  (installs `dfs.aliases`)
