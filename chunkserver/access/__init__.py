"""Admits clients that have a credential in place of the cluster's key, and checks their tokens."""
