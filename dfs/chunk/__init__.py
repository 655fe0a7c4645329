"""What clients, masters and chunkservers all know about a chunk: checksums and redundancy. Pure."""
