"""Access to the cluster's files without a mount, one module per command.

The commands call a backend of `dfs.library`, so they work with the cluster and with a web gateway.
They are part of the small installation: they import `dfs.client` only inside of functions.

`put`, `get` and `cp` use the same algorithm (`transfer`) between two sides, which `ends`
chooses: this machine (`local_side`), the cluster (`dfs.library.cluster_side`) or a gateway
(`web_side`). `copy_options` has their common options, and `streams` handles standard input and
output.
"""
