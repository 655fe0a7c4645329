"""The gateway's side of the sync protocol (`dfs.remote.sync_protocol.messages`)."""
