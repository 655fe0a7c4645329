"""One namespace over several shards (`docs/internals/subsystems.md`).

`router` has the interface of a `Client`, and passes each call to one of its `clients`. `crossings`
follows junctions, `removals` keeps a removal behind the copy that was made in another shard, and
`parts` gives each client its part of the locks, access times and kernel caches. `places` finds the
paths of other shards' files for commands, and `volume_index` for gateways. `isolation` keeps a
gateway's requests from waiting for shards that they do not use.

Code that may run on a router has to choose the shard in these cases:
- For the session, leader or pool of an inode it asks `client_of`, and for all shards `clients`.
- A leader knows only paths from its own inode 1. `Places.path` and `Places.own_path` convert them.
- A directory that is used by a stored number passes no junction, so it first needs
  `crossings.must_be_usable`.
- Storage classes and snapshots have the same names in all shards, but other numbers
  (`classes.number_in`, `in_snapshot`).
"""
