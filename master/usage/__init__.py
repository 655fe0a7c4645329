"""Counts who fills the cluster, by walks beside the leader's other work.

- `retention` counts what only the trash and snapshots hold of each volume.
- `service` counts the present files for `dfs usage`, and samples the used space.
- `disks` divides the bytes on the chunkservers' disks into live data, history and the rest.
- `walking` paces them all.
"""
