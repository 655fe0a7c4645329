"""Says who may do what to a path, and why, by asking the code that enforces it.

`questions` has the terms, `mounts` and `s3` a way in each. `dfs.gateway.web.access` adds the
browser and links, and puts the answers together. Nothing here changes a file or reads its contents.
"""
