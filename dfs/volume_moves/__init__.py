"""Moves a volume to another shard (S11, `docs/internals/subsystems.md`).

`steps` has the order of the work, and `checks` what is refused before it begins. `copying` and
`comparing` handle the files. `buckets`, `records` and `credentials` make all else follow.
"""
