"""Reads the policies of buckets, keys and sessions. `authorization.decide` evaluates them. Pure."""
