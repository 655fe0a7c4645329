"""Lanes in the mount: threads carry the reads that Python has granted."""
