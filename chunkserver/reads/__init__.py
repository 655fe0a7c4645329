"""Special reads: of several chunks at once, from the same machine, and of checksums alone."""
