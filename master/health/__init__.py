"""Decides which disks, links and servers are too slow or unsteady to be given work.

`verdicts` has the rules, as pure functions. `docs/internals/failures.md` has the design.
"""
