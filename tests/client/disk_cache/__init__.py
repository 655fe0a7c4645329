"""The cache on the disk of a client."""
