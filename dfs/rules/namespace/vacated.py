"""Names the attribute in which WebDAV notes the names that files have left in a folder.

`dfs.gateway.web.dav.safe_saves` writes it and describes its format. Moves and erasures remove it.
"""

VACATED = b"trusted.web.vacated"
