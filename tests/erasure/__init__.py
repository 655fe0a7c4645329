"""Erasure, on simulated and on real clusters."""
