"""The metadata cache: namespace rows, kept valid by leases (`docs/internals/leases.md`).

`cache` stores the rows, `leases` and `inode_state` know which are valid or owned, and `reader` and
`listings` answer from them. `local_changes` changes owned rows without waiting for the masters,
with `inode_numbers` and `quotas` reserved in advance. `dependent_caches` is the kernel's side.
"""
