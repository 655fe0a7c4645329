"""What the sync client (`dfs.remote.drive`) and the web gateway share: their messages, and deltas."""
