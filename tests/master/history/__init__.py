"""Tests of `master.history.snapshots`."""
