"""Rows of the namespace that this client holds, and answers from (`docs/internals/leases.md`)."""
