"""The sync client on a real machine: its folder, watcher, connection, settings and process."""
