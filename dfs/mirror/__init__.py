"""`dfs mirror run`: the process that joins two sites (`docs/internals/mirror.md`).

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
"""
