"""Divides the bytes on the chunkservers' disks into the parts that `dfs usage` shows.

The chunkservers list their files, and each byte of each file goes to exactly one `Kind`. No kind
is a remainder. Copies and parity count with the data that they protect.

    kinds      the kinds, and their parts
    claims     who needs which blocks of each chunk
    packs      the same for the items of a pack
    counting   one count: the listings of all disks, and outside buckets
    service    when a count is made

The state and the disks change meanwhile, so a result is of no single moment. What changes during
a count may appear as waiting work.
"""
