"""Which chunks files have, where their replicas are, and which chunkservers exist."""
