"""Copies, moves, removals and restores that take too long for one request."""
