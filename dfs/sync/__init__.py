"""What the sync client (`dfs.drive`) and the web gateway share: their messages, and deltas."""
