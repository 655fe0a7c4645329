"""Metrics for Prometheus, health and readiness of a node, over HTTP.

Each node has one `Monitor`, which gets its collectors as arguments. Nothing is global, since a
simulated cluster has many nodes in one process. Frequently used code only counts in plain numbers
(`dfs.daemon.metrics.instruments`). Collectors turn these into metrics when they are requested.

Modules, from the ground up: `families` (metrics in the form of prometheus_client), `server` (the
endpoint), `process` (memory, files, the event loop), `rpc` (the counters of `dfs.net.rpc`),
`monitor` (combines all of them for one node). Importing this package loads nothing else.
"""
