"""Decides which reads of a mount go on lanes (`docs/internals/lanes.md`). It knows no kernel."""
