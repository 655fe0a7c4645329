"""Lanes in the chunkserver: threads answer the reads that Python has granted."""
