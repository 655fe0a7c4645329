"""What all nodes know about a chunk, without I/O: checksums, redundancy, tokens and packs."""
