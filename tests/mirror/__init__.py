"""A second site."""
