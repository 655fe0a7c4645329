"""Transfers data to and from the chunkservers.

`locations` knows where a file's chunks are. `writer` sends packets down a chain of replicas, and
`reader` asks replicas until one returns good data; `local_reads` reads those on this machine
directly. `preallocation` reserves new chunks, `copy_on_write` copies shared ones, and `holes` finds
the holes. `servers`, `probes` and `stalls` keep track of failing servers.
"""
