"""Packs: data at rest, on this server's disks or in an outside bucket."""
