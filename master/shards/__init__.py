"""What masters do for shards: `service` and `holds` answer as the leader, `status` as any."""
