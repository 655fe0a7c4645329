"""The POSIX rules: names, modes and link counts, and how each operation changes them.

A file system is a set of *rows* (`tables` names their tables, `records` describes each row). An
operation is a function that reads and changes rows (`rows`), or refuses with an errno. This package
knows nothing of masters, clients, logs or chunkservers. So the same rules run in a master over
LMDB, and in a client over the rows that it has. Callers may rely on this:
1. An operation reads and changes rows, and nothing else. It uses no clock, no random numbers and no
   counters. The time, and the number of a new inode, are arguments.
2. The rows of an inode that has a name change only through operations (and through repairs of a
   damaged state). What a cluster does later by itself, such as freeing dropped chunks, does not
   show in them.
3. An operation has changed nothing if it refuses, or if it needs a row that is not available.

`operations` lists all operations.
- `creation`, `removal`, `renaming`, `attributes`, `xattrs`, `contents`, `cloning` and `quotas`
  implement them.
- `directories` and `extents` have what they share.
- `permissions`, `acls`, `flags` and `read_only` decide what is allowed, and `refusals` has the
  errors.
- `queries` reads without changing anything.
- `snapshot_inodes` numbers the inodes of snapshots, and `locks` has the rules of file locks.
"""
