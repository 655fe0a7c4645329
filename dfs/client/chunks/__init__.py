"""Transfers data to and from the chunkservers.

`locations` knows where a file's chunks are. `writer` sends packets down a chain of replicas, and
`reader` asks replicas until one returns good data; `local_reads` reads those on this machine
directly. `preallocation` reserves new chunks, and `copy_on_write` replaces shared ones by
overlays. `overlays` interprets their maps, and `first_writes` prepares changes of borrowed blocks.
`holes` finds the holes, and `tables` the checksums. `servers`, `probes` and `stalls` keep track of
failing servers. `fan_out` sends small synced writes to all replicas at once.
"""
