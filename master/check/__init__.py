"""The check of a whole cluster's state, for `dfs fsck`. Only `service` and `audit` do I/O.

It builds on `master.scanning`. `names`, `links`, `contents` and `sessions` read the tables
and compare them with each other; `state.check_state` runs all of them. `replicas` compares the
chunk map with the chunkservers' lists, page by page (`merging`). `packs` checks the rows of packs,
and `bodies` what is stored of them.
`audit` runs all of this on a live cluster, `repair` repairs findings, and `service` answers
operators.
"""
