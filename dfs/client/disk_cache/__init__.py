"""The cache of chunks' blocks on a client's own disk (`docs/use/disk-cache.md`).

cache       one client's use of it: what is trusted, what is stored, and that no read waits for long
chunks      the same for one open file, with the checksum tables that vouch for unfrozen blocks
validation  fetching those tables
updater     the queue of its changes, and the thread that carries them out
throttle    how much of data that is not frozen enters that queue
format      the cache file, which all processes with the same `cache_dir` share
file        reading that file, without a lock
writing     changing it, under its lock: admission, eviction and limits

Each block has a *stamp*: the state of its chunk when it was fetched. That is packed, unfrozen, or
frozen with a version and a count of losses. A block of a frozen or packed chunk is used if the
stamp is still the same. Any other must match a checksum table from the servers, since it may have
been written just before a snapshot. Keys include the id of the masters' founding, because handles
repeat in other clusters, at a mirror and after a recovery.

The cache is one file with its own index. Opening a file for each chunk may wait for the disk, and
so may LMDB or SQLite, which would also have to be synced or checked after a power cut.
"""
