"""Tests of `chunkserver.resync.source`."""
