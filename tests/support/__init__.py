"""Helpers and fixtures that several test modules share, in modules named by subject."""
