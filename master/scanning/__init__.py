"""Reads whole tables a few records at a time, even if some of the records are damaged.

`table_reader` reads them, `findings` has the damage that a scan can report, and `paths` finds the
paths of inodes. `master.check` and the listings for operators build on these.
"""
