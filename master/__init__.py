"""The master: keeps the namespace, the chunk map and the sessions, replicated with Raft.

`raft` replicates a log of commands. `state` is the deterministic state machine that applies them to
`store`. All other parts belong to the leader and are created with each `leadership`. They answer
clients and end their sessions (`clients`), grant leases and locks (`leases`, `locks`), place chunks
and their replicas (`chunks`), and serve operators (`operators`, `check`, `backup`). `history` has
snapshots, the trash and the feed of changes. `server` combines the parts of one master.
"""
