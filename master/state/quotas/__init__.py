"""Quotas: their limits, their use, and renames between them."""
