"""Lanes in the mount: C threads that answer reads from their own connections to chunkservers."""
