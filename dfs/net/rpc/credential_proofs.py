"""Derives the keys of a handshake from a credential's secret.

The *shared key* takes the place of the cluster key in `dfs.net.rpc.auth`, so a client recognizes
the servers. The client also signs each of its macs with an Ed25519 key. Servers store the shared
key and the public key. So nobody can connect with what a dump of the masters' state contains.

`cryptography` is imported on first use, since clients with the cluster key start without it.
"""

from __future__ import annotations

import hmac
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

KEY_BYTES = 32  # of the secret's random part, the shared key and the public key


def shared_key(secret: bytes) -> bytes:
    return hmac.digest(secret, b"dfs credential, shared key", "sha256")


def public_key(secret: bytes) -> bytes:
    return _private_key(secret).public_key().public_bytes_raw()


def sign(secret: bytes, mac: bytes) -> bytes:
    return _private_key(secret).sign(mac)


def is_signed(public: bytes, mac: bytes, signature: bytes) -> bool:
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    try:
        Ed25519PublicKey.from_public_bytes(public).verify(signature, mac)
    except InvalidSignature, ValueError:
        return False
    return True


def _private_key(secret: bytes) -> Ed25519PrivateKey:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    seed = hmac.digest(secret, b"dfs credential, signing key", "sha256")
    return Ed25519PrivateKey.from_private_bytes(seed)
