"""Every message of every protocol in the system, as a typed class (see `dfs.rpc.codec`).

Wire ids by module: common 1-19, operations 20-59, metadata 60-109, chunks 110-139, cluster 140-199,
rpc itself 200-219, sessions 98, 99 and 250-254, trash 260-269, feed 270-274, snapshots
280-299, sizes 480-482. Never reuse an id. Add new fields only at the end, with defaults.
"""
