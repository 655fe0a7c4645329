"""One namespace over several shards (`docs/internals/shards.md`).

`router` has the interface of a `Client`, and passes each call to one of its `clients`. `crossings`
follows junctions, `removals` keeps a removal behind the copy that was made in another shard, and
`parts` gives each client its part of the locks, access times and kernel caches. `places` finds the
paths of other shards' files for commands, and `volume_index` for gateways. `isolation` keeps a
gateway's requests from waiting for shards that they do not use.
"""
