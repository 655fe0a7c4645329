"""Tests of `master.snapshots`."""
