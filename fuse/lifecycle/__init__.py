"""A mount as a process: its options, mounting and unmounting, its supervisor, and systemd."""
