"""Snapshots, as the leader takes, shows and removes them (`docs/snapshots.md`).

`master.state.snapshots` and `master.state.past` have their replicated records.
"""
