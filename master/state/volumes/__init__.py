"""How the namespace is divided: volumes, the credentials that are confined to them, and shards."""
