"""Makes, lists and revokes credentials, for the command line and the administrators' pages.

A secret is drawn here, and never sent to a server.
"""

from __future__ import annotations

from dfs.config.key_file import credential_line
from dfs.messages.credentials import Verifier
from dfs.rpc import credential_proofs
from dfs.runtime.env import Random


def new_number(random: Random) -> int:
    return int.from_bytes(random.token(8)) >> 1 or 1


def new_secret(random: Random, name: str, volume: int = 0) -> bytes:
    """Return the line of a new credential's key file."""
    return credential_line(name, random.token(credential_proofs.KEY_BYTES), volume)


def verifier_of(secret: bytes) -> Verifier:
    return Verifier(credential_proofs.shared_key(secret), credential_proofs.public_key(secret))
