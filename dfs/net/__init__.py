"""How processes talk to each other, over the network interface of `dfs.runtime`.

`rpc` carries the cluster's own messages, `http` has the HTTP server and clients, and `kms` asks a
key management service.
"""
