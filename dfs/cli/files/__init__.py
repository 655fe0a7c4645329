"""Access to the cluster's files without a mount, one module per command.

`put`, `get` and `cp` use the same algorithm (`transfer`) between two `sides`: this machine
(`local_side`) and the cluster (`cluster_side`). `copy_options` has their common options. `walk`
reads whole trees, `access` returns the user for whom a command acts, and `streams` handles standard
input and output.
"""
