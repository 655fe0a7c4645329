"""The cluster client that mounts, gateways and commands use: inodes, leases, sessions.

Owns the session with the masters (`masters`), the cached metadata (`rows`), what is cached and
buffered of each open file (`file`), and the transfer of data to and from the chunkservers
(`chunks`). `tree`, `trash`, `restore`, `versions`, `snapshots`, `diff` and `feed` are built on
`Client`. A failover of masters or chunkservers shows as a stall, never as an error, within the
bounds of `dfs.config.ClientLimits`. Leaves to its users: kernel caches, umask, and (but for `tree`)
the permission checks of lookups and opens.

`prefetch` reads ahead across files, and `disk_cache` keeps blocks on the client's own disk.
`shards` joins the clients of several shards. `replay` takes a mount into its next session.
"""

from dfs.client.client import Client
from dfs.client.file.open_file import OpenFile
from dfs.client.opening import open_client

__all__ = ["Client", "OpenFile", "open_client"]
