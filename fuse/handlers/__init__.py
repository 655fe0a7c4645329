"""Turns the kernel's requests into calls of the client.

pyfuse3 calls `operations`, which passes each kind of request to the module of its subject.
"""
