"""Judges a cluster by what its masters report.

`assessment` defines the states and gathers the `findings`. Each other module judges one subject.
"""
