"""Decides which reads of a mount go on lanes (`docs/internals/data-path.md`).

It knows no kernel. A *grant* lets one handle read certain blocks of one chunk from one server,
until the lease ends. Revoking it returns the reads in flight at once, since a recall must not wait
for a server. A lane answers with all requested bytes or returns the read: a short answer would tell
the kernel that the file ends.
"""
