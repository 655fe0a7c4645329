"""The leader's services for the past: snapshots, the trash, restores and the feed of changes."""
