"""Snapshots, as the leader takes, shows and removes them (`docs/use/snapshots.md`).

`master.state.snapshots` and `master.state.past` have their replicated records.
"""
