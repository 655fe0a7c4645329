"""The programs on a user's own computer, which reach the cluster through a web gateway.

They run on any operating system, and need no key of the cluster. `rest` is the client of the REST
API, `drive` the sync client, and `crypt` implements end-to-end encrypted folders. The gateway
shares `sync_protocol` with them.
"""
