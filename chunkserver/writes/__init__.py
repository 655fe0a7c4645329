"""The write chain: orders and forwards writes, creates replicas, and fences ended sessions."""
