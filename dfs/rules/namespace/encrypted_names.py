"""How an end-to-end encrypted folder and its names are recognized without a key. Pure."""

import re

MARK = b"user.dfs.encrypted"  # an extended attribute of the top folder
# Base64 without padding of 16, 32, 48, ... bytes. The last letter has unused bits, which are 0.
_ENCRYPTED = re.compile(rb"(?:[\w-]{64})*(?:[\w-]{21}[AQgw]|[\w-]{42}[AEIMQUYcgkosw048]|[\w-]{64})")


def looks_encrypted(name: bytes) -> bool:
    """Whether some key may have made this name."""
    return _ENCRYPTED.fullmatch(name) is not None
