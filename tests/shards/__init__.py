"""Clusters of several shards."""
