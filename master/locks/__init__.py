"""File locks between clients: who holds them and who waits (`docs/internals/leases.md`)."""
