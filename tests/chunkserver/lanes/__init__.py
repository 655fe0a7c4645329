"""Lanes in the chunkserver, with real threads. The rules are in `tests/simulation`."""
