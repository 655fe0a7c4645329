"""Resync: makes the replicas of a chunk equal under a new version. Until then they serve nobody.

`source` updates the other replicas (`peers`), `member` is the part of a replica that is updated,
and `compare` decides which blocks to send. `copy` makes a new replica, which a later resync
completes.
"""
