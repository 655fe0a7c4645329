"""What all nodes know about a chunk, without I/O: its `checksums` and its `redundancy`."""
