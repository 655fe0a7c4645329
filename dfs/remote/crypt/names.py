"""Encrypted names, as `gocryptfs -deterministic-names` makes them. Pure.

A name is padded as in PKCS #7, encrypted by EME with a tweak of zeros, and written in URL-safe
base64 without padding. So it is the same in every directory, and a rename changes nothing else.
Names are not authenticated: a foreign one is recognized only by its padding and its result.
"""

import errno
import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable

from dfs.errors import Code, Failure, quoted
from dfs.remote.crypt.eme import BLOCK_BYTES, BLOCKS_MAX, Eme
from dfs.remote.crypt.marks import NAME_MAX_BYTES, TOO_LONG
from dfs.rules.namespace.encrypted_names import looks_encrypted

ATTRIBUTE_PREFIX = b"user.gocryptfs."
_OF_FILES, _OF_ATTRIBUTES = bytes(BLOCK_BYTES), b"xattr_name_iv_xx"  # the tweaks
_WORD = re.compile(r"[A-Za-z0-9_-]{22,255}")


def to_base64(data: bytes) -> bytes:
    return urlsafe_b64encode(data).rstrip(b"=")


def from_base64(text: bytes) -> bytes:
    """Raises ValueError."""
    return urlsafe_b64decode(text + b"==")


class Names:
    """The key for names. Threads must not share it."""

    def __init__(self, key: bytes) -> None:
        self._eme = Eme(key)

    def encrypt(self, name: bytes) -> bytes:
        """Raises ENAMETOOLONG."""
        if len(name) > NAME_MAX_BYTES:
            raise Failure(Code.ERRNO, f"{quoted(name)}: {TOO_LONG}", errno=errno.ENAMETOOLONG)
        return self._encrypt(_OF_FILES, name)

    def decrypt(self, stored: bytes) -> bytes | None:
        """None unless the result is a name that stays within its directory (E4)."""
        name = self._decrypt(_OF_FILES, stored)
        if not name or name in (b".", b"..") or b"/" in name or b"\0" in name:
            return None
        return name

    def encrypt_attribute(self, name: bytes) -> bytes:
        return ATTRIBUTE_PREFIX + self._encrypt(_OF_ATTRIBUTES, name)

    def decrypt_attribute(self, stored: bytes) -> bytes | None:
        if not stored.startswith(ATTRIBUTE_PREFIX):
            return None
        return self._decrypt(_OF_ATTRIBUTES, stored.removeprefix(ATTRIBUTE_PREFIX))

    def decrypt_within(self, text: str, shown: Callable[[bytes], str] = quoted) -> str:
        """Return a message or a path with each encrypted name in it decrypted."""
        return _WORD.sub(lambda word: shown(self.decrypt(word[0].encode()) or b"") or word[0], text)

    def _encrypt(self, tweak: bytes, name: bytes) -> bytes:
        missing = BLOCK_BYTES - len(name) % BLOCK_BYTES
        return to_base64(self._eme.encrypt(tweak, name + bytes([missing]) * missing))

    def _decrypt(self, tweak: bytes, stored: bytes) -> bytes | None:
        if len(stored) > BLOCKS_MAX * BLOCK_BYTES or not looks_encrypted(stored):
            return None
        padded = self._eme.decrypt(tweak, from_base64(stored))
        missing = padded[-1]
        if not 0 < missing <= BLOCK_BYTES or not padded.endswith(bytes([missing]) * missing):
            return None
        return padded[:-missing]
