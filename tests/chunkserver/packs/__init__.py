"""Tests of `chunkserver.packs`."""
