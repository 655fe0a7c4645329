"""Every message of every protocol in the system, as a typed class (see `dfs.net.rpc.codec`).

Each module names its range of wire ids; `dfs.net.rpc` itself has 200 to 219. Never reuse an id. Add
new fields only at the end, with defaults. Names of classes and fields appear in metrics and JSON,
so they stay: "Settle" in a name means resync, "Cut" truncation, "Room" a quota reservation, and
"Mend" repair.
"""
