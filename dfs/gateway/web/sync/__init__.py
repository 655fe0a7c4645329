"""The gateway's side of the sync protocol (`dfs.sync.messages`)."""
