"""Rewinding folders."""
