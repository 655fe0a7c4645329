"""`dfs upgrade`: converts data of commit f1cdf44, which is older than 0.1, in place.

Only this package knows the formats of that commit. It writes the formats of 0.1 (commit a64cc6b),
which every later release reads, and describes these itself, so it does not change when newer
formats come.

**What differs**

    masters         rows: fields of inodes, chunks and sessions; chunks are kept by handle, and
                    files refer to them by extents (`rows`). The log: its commands have other
                    fields. Raft's own tables are the same
    chunkservers    the header of a replica has another format number (`headers`). Checksums and
                    data are the same, and so is every other file

**How it is done.** Each data directory is converted by itself, in any order. No process may use it,
which its lock proves. All directories given are checked before the first is changed
(`directories`).

    a master        a new state file is written beside the old one, read back, and takes its name
                    in one rename. The old one keeps a second name (`masters`)
    a chunkserver   the old headers, 1.5 KB of each replica, are saved in one file. Then they are
                    changed in place. Data is neither copied nor read. Until all are changed,
                    identity.json has a format that no version accepts (`chunkservers`)

After a crash at any moment the same command goes on, or begins the directory again.

**All masters end with equal tables at an equal index.** The new program cannot apply the old log.
So a master is converted only if it has applied all changes in its log, as it has after an orderly
stop, or if most masters of its group are converted together with it and have. Its state is that of
the last entry that changed anything, which the new log begins with. Masters with the same state so
have the same index. One that lacks something has a lower one, and fetches the state from the others
as always.

**Rollback** (`dfs upgrade --undo`) is possible until `--finish`. It restores every old file byte by
byte. It is refused when a replica that existed before was changed since: then the old state would
lead to other data. If servers of this version have used the data, the command asks first: what they
have changed is lost, and a file that was deleted comes back, but its replicas may be gone.
`--finish` deletes the old state and headers. It is refused until a server of this version has used
the data.
"""
