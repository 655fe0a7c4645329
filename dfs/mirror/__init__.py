"""`dfs mirror run`: the process that joins two sites (`docs/internals/subsystems.md`).

It is a client of its own cluster, and keeps no state. The same program runs at both sites. It
serves the other one, and pulls from it while its own cluster is a mirror.

    protocol    the messages between the sites
    link        carries them: connections, compression, the limit
    reading     rows, chunks and hashes of the own cluster, at a mark or in the present
    serving     answers the other site
    classes     matches storage classes by name
    chunks      makes a chunk of the source from own blocks and those that differ
    space       has the mirror pack before it is full
    comparing   finds the ranges of rows in which the sites differ
    pulling     a mirror's rounds and verifications
    process     runs all that, and reports to the leader

These rules also bind `master.mirror` and `master.state.mirror`:
- M1. States travel, never operations or paths.
- M2. A round lands only when all of it is durable and validated, and any leader finishes that.
  Reads, the feed, snapshots and promotion wait meanwhile.
- M3. The mirror changes no chunk in place. New blocks must match the source's checksums, and reused
  ones its SHA-256, since xxh3 can be forged. A chunk that the source cannot read lands as lost,
  after a snapshot has kept the last good copy.
- M4. A mirror's masters refuse all changes, and grant no ownership.
- M5. The mirror pulls, and validates each row and the tree. It keeps snapshots by its own clock,
  and evicts none.
- M6. A source that does not know the mirror's base is not followed. A restored source could
  otherwise wipe the better copy.
- M7. Marks are dropped when a writer waits for space that the trash and snapshots cannot free.
  Otherwise those around each master's newest dump stay.
- M8. A weekly verification compares the sites without the index of changes, between rounds.
- M9. No inode number is used twice: a forced promotion skips 2^39 of them, and raises a counter
  that gateways put into ETags. A mirror's clients cache no data without a lease.
- M10. The lag counts from the mirror's request for the landed mark, or for the last answer
  "unchanged". So a dead process never looks current.
- M11. Gateways answer 503 when the lag is too long, or revoked keys would go on working.
- M12. Files keep their storage classes: the mirror copies the classes that it lacks, and packs
  while it copies.
"""
