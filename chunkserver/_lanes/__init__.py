"""Lanes in the chunkserver: threads answer the reads that Python has granted.

A grant has two halves: `sources` decides what can be read, and `service` who may read it. `engine`
is their interface to the threads. `docs/internals/server-lanes.md` has the rules.
"""
