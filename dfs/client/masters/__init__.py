"""The client's requests to the masters.

`leader` finds the one that leads. `sessions` has each operation applied once across failovers, in a
`session`. `commit_queue` and `merging` batch the changes that were made locally. `direct_queries`
asks single masters, whether they lead or not.
"""
