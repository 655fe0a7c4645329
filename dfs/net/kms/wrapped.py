"""A key in the form in which it is stored (K1). Pure.

It is JSON, in a class's key file and in S3's documents:

    {"format": "dfs-wrapped-key-1",
     "transit_key": "packs",        the name of the service's key
     "ciphertext": "vault:v3:…",    the service's answer, with the version of that key
     "digest": "…"}                 `key_digest` of the plain key, in hexadecimal digits

The digest shows that the service has returned the right key. It stays when a key is rewrapped.
"""

import re

import msgspec

from dfs.config import text_file
from dfs.rules.chunk.segments import key_digest

FORMAT = "dfs-wrapped-key-1"
KEY_BYTES = 32
TRANSIT_KEY = re.compile(r"\w([-\w.]{0,126}\w)?", re.ASCII)
TRANSIT_KEY_RULE = "use up to 128 letters, digits and '_', with '-' and '.' between them"
_CIPHERTEXT = re.compile(r"vault:v([0-9]{1,9}):[0-9A-Za-z+/=]{1,2048}")


class WrappedKey(msgspec.Struct, frozen=True):
    format: str
    transit_key: str
    ciphertext: str
    digest: str

    @property
    def version(self) -> int:
        """The version of the transit key that has wrapped it; 0 if the ciphertext is malformed."""
        found = _CIPHERTEXT.fullmatch(self.ciphertext)
        return int(found[1]) if found else 0

    @property
    def defect(self) -> str:
        """Why no service could unwrap it, or ""."""
        if self.format != FORMAT:
            return "the wrapped key has an unknown format: install the release that has written it"
        if not (self.version and TRANSIT_KEY.fullmatch(self.transit_key)):
            return "the wrapped key is damaged: restore it from a backup"
        return ""

    def is_of(self, key: bytes) -> bool:
        return len(key) == KEY_BYTES and key_digest(key).hex() == self.digest


def parse_key_file(data: bytes) -> bytes | WrappedKey | None:
    """Return the plain or wrapped key in a file, as any editor saves it. None if it has neither."""
    try:
        text = text_file.decode(data)
        if text.lstrip().startswith("{"):
            return msgspec.json.decode(text, type=WrappedKey)
        key = bytes.fromhex("".join(text.split()))
    except ValueError, RecursionError, msgspec.MsgspecError:
        return None
    return key if len(key) == KEY_BYTES else None


def key_file_text(key: bytes | WrappedKey) -> str:
    if isinstance(key, bytes):
        return key.hex() + "\n"
    return msgspec.json.format(msgspec.json.encode(key)).decode() + "\n"
