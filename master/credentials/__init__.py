"""Credentials at masters: who is admitted, tokens for chunks, revocation, and load."""
