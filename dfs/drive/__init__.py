"""The sync client: keeps a local folder equal to one of the cluster, through a web gateway.

It never loses an edit: in doubt it keeps both versions. `docs/internals/drive.md` has its rules,
D1 to D13. It runs on every operating system, and must not import `dfs.client` or `dfs.runtime`.
Time, the folder and the gateway reach it through `dfs.drive.seams`; `real/` implements these.
"""
