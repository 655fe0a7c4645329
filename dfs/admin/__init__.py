"""What operators see of a cluster: its health, its servers and their disks. Pure."""
