"""The cache of chunks' blocks on a client's own disk (`docs/internals/disk-cache.md`).

cache       one client's use of it: what is trusted, what is stored, and that no read waits for long
chunks      the same for one open file, with the checksum tables that vouch for unfrozen blocks
validation  fetching those tables
updater     the queue of its changes, and the thread that carries them out
throttle    how much of data that is not frozen enters that queue
format      the cache file, which all processes with the same `cache_dir` share
file        reading that file, without a lock
writing     changing it, under its lock: admission, eviction and limits
"""
