"""Bounded caches in memory, for any kind of value."""
