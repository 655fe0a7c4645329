"""Which signed tokens and keys are accepted from a provider. Pure."""

import json
from collections.abc import Mapping
from typing import Any

from joserfc.errors import JoseError
from joserfc.jwk import KeySet
from joserfc.jws import JWSRegistry

ALGORITHMS = (
    *(kind + bits for kind in ("RS", "PS", "ES") for bits in ("256", "384", "512")),
    "Ed25519",
    "EdDSA",
)
HEADER_MAX_BYTES = 16_000  # it may have a chain of certificates
_IDENTIFYING_TYPES = ("at+jwt", "id+jwt", "id_token+jwt")


def registry() -> JWSRegistry:
    made = JWSRegistry(algorithms=ALGORITHMS, strict_check_header=False)
    made.max_header_length = HEADER_MAX_BYTES
    return made


def may_identify(header: Mapping[str, Any], claims: Mapping[str, Any]) -> bool:
    """False for a token that the provider has signed for another purpose, such as a logout."""
    kind = str(header.get("typ", "")).lower().removeprefix("application/")
    return "events" not in claims and (not kind.endswith("+jwt") or kind in _IDENTIFYING_TYPES)


def public_key_set(text: str) -> str:
    """Return a key set without white space. Raises ValueError."""
    try:
        keys = KeySet.import_key_set(document := json.loads(text)).keys
    except JoseError, ValueError, KeyError, TypeError, AttributeError, RecursionError:
        raise ValueError('that is no JSON key set, such as {"keys": [{"kty": "RSA", …}]}') from None
    if any(key.is_private for key in keys):
        raise ValueError("it has a private key: give only the public ones")
    return json.dumps(document, separators=(",", ":"))
