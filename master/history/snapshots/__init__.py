"""Snapshots, as the leader takes, shows and removes them (`docs/use/snapshots.md`).

`master.state.snapshots` and `master.state.snapshots.past` have their replicated records.
"""
