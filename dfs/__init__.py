"""dfs: the code that all processes of the file system share.

It has the interfaces to the environment (`runtime`), RPC (`rpc`), messages (`messages`), errors,
the configuration, checksums, the client library (`client`) and the command line (`cli`). `master`,
`chunkserver` and `fuse` import this package. Nothing here imports them.
"""

from dfs import aliases

__version__ = "0.4.0"

aliases.install()
