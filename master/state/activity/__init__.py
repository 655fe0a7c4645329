"""Records of what has happened: the feed of changes, the audit trail, alerts and evictions."""
