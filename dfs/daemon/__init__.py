"""What every long-running process needs: start and stop, logs, signals, reloading, memory.

`process` runs it, with `logs`, `hangups` and `reloading`. `memory_budget` bounds a gateway's
memory, `setup_report` checks a server's key file and address, and `mountinfo` reads the mount
table.
"""
