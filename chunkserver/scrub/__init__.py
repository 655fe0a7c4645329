"""The scrub verifies all replicas in the background.

- `walk` goes through the replicas of a disk, and `precheck` finds suspect blocks in each.
- `throttle` limits the speed, and `state` stores the progress.
- `service` answers operators.
"""
