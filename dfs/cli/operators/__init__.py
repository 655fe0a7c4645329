"""The commands for operators, one module per command.

`status` prints `dfs.admin.health.assessment` with `status_screen`; `watch` repeats that and sends
`notices` to a `webhook`. `node` and `disk` share `dfs.admin.overview` and `drain`. `fsck` talks to
the leader through `fsck_client`. `scrub` uses `chunkserver_queries`. `s3` and `web` share
`gateways`.
"""
