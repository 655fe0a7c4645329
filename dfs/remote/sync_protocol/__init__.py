"""What the sync client (`dfs.remote.drive`) and the web gateway share: messages and deltas."""
