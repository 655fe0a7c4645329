"""The metadata cache: namespace rows, kept valid by leases (`docs/internals/leases.md`).

`cache` stores the rows, `leases` and `inode_state` know which are valid or owned, and `reader` and
`listings` answer from them. `local_changes` changes owned rows without waiting for the masters,
with `inode_numbers` and `quotas` reserved in advance. `writes` counts the writes of data that are
in progress. `dependent_caches` is the kernel's side.

To *own* an inode is to hold the only lease on it, which allows local changes. A *turn* is one
period of ownership. It ends with a *release*, which commits these changes. A *recall* is the
leader's request to release an inode, or to invalidate its rows.
"""
