"""The chunkserver: stores replicas of chunks, and is a link of write chains.

`server` assembles a chunkserver, and `command` runs it. Requests arrive at `data_path`.

    access    which credentials are admitted, and what their tokens allow
    writes    the write chain, and the fence against ended sessions
    reads     reads of several chunks, of local files, and of checksums
    lanes     threads in C that answer reads from the page cache
    control   the connection to the leading master: reports, heartbeats and its commands
    disk      replicas at rest
    resync    makes the replicas of a chunk equal
    scrub     verifies replicas periodically
    packs     reads and writes packed chunks
"""
