"""A folder's master key, and `gocryptfs.conf`, in which a passphrase wraps it. Pure.

HKDF-SHA256 derives the keys for names and contents from the master key. The file is JSON, with
`"Version": 2`. Its `EncryptedKey` is one block of `dfs.remote.crypt.contents`, whose master key is
the passphrase's scrypt hash. Nothing else in it is authenticated, so it is read only to unlock, and
only one set of feature flags is accepted (E1).
"""

import errno
import hashlib
import re
import unicodedata

import msgspec

from dfs import __version__
from dfs.errors import Code, Failure, ignoring
from dfs.remote.crypt.contents import Contents, Random
from dfs.remote.crypt.names import Names

KEY_BYTES = SALT_BYTES = 32
VERSION = 2
CONFIG_MAX_BYTES = 64 << 10
# gocryptfs always sets LongNames, also with -longnames=false.
FLAGS = ("HKDF", "GCMIV128", "EMENames", "LongNames", "Raw64")
COST, BLOCK_SIZE, LANES = 1 << 16, 8, 1  # scrypt's N, r and p: the defaults of gocryptfs
COST_MIN, COST_MAX = 1 << 10, 1 << 20  # the upper one takes 1 GiB
_FOR_CONTENTS, _FOR_NAMES = b"AES-GCM file content encryption", b"EME filename encryption"
_FOR_FINGERPRINT = b"dfs key fingerprint"


class _Scrypt(msgspec.Struct, rename="pascal"):
    salt: bytes
    n: int
    r: int
    p: int
    key_len: int


class _Config(msgspec.Struct, rename="pascal"):
    encrypted_key: bytes
    scrypt_object: _Scrypt
    version: int
    feature_flags: list[str]
    creator: str = ""


def _derived(master: bytes, purpose: bytes) -> bytes:
    from cryptography.hazmat.primitives.hashes import SHA256
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF

    return HKDF(SHA256(), KEY_BYTES, salt=None, info=purpose).derive(master)


class Key:
    """One folder's key. Its `fingerprint` tells keys apart, and reveals nothing of them."""

    def __init__(self, master: bytes) -> None:
        assert len(master) == KEY_BYTES
        self.master = master
        self.names = Names(_derived(master, _FOR_NAMES))
        self.contents = Contents(_derived(master, _FOR_CONTENTS))
        self.fingerprint = _derived(master, _FOR_FINGERPRINT)[:8].hex()

    @classmethod
    def parse(cls, text: str) -> Key:
        """Read what `as_text` or gocryptfs has printed. Raises Failure CONFIG."""
        digits = re.sub(r"[\s-]", "", text)
        if not re.fullmatch(r"[0-9a-fA-F]{64}", digits):
            text = "that is no key: `dfs crypt export-key` prints one, with 64 hexadecimal digits"
            raise Failure(Code.CONFIG, text)
        return cls(bytes.fromhex(digits))

    def as_text(self) -> str:
        return self.master.hex("-", 4)


def wrap(key: Key, passphrase: bytes, random: Random) -> bytes:
    """Return a new `gocryptfs.conf`."""
    how = _Scrypt(random(SALT_BYTES), COST, BLOCK_SIZE, LANES, KEY_BYTES)
    config = _Config(
        encrypted_key=_wrapper(how, passphrase).encrypt_value(key.master, random),
        scrypt_object=how,
        version=VERSION,
        feature_flags=list(FLAGS),
        creator=f"dfs {__version__}",
    )
    return msgspec.json.format(msgspec.json.encode(config)) + b"\n"


def unwrap(data: bytes, passphrase: bytes, about: str) -> Key:
    """Return the key in a `gocryptfs.conf`. Raises Failure, with EACCES for a wrong passphrase."""
    config = _decoded(data)
    if config is None or not _is_sane(config.scrypt_object):
        text = f"the gocryptfs.conf of {about} is damaged: restore an earlier version of it"
        raise Failure(Code.ERRNO, f"{text}, or unlock with --key-file")
    if config.version != VERSION or {*config.feature_flags, "LongNames"} != set(FLAGS):
        text = f"{about} has a variant of gocryptfs that dfs does not accept"
        remedy = "it needs `gocryptfs -init -deterministic-names`, with no other option"
        raise Failure(Code.ERRNO, f"{text}: {remedy}", errno=errno.ENOTSUP)
    for spelling in _spellings(passphrase):
        with ignoring(Code.ERRNO):
            master = _wrapper(config.scrypt_object, spelling).decrypt_value(config.encrypted_key)
            if len(master) == KEY_BYTES:
                return Key(master)
    text = f"that is not the passphrase of {about}; nothing was changed"
    raise Failure(Code.ERRNO, text, errno=errno.EACCES)


def _spellings(passphrase: bytes) -> list[bytes]:
    """Return it as other systems type it, and as gocryptfs reads it from a file of Windows."""
    text = passphrase.decode(errors="surrogateescape")
    forms = [text, unicodedata.normalize("NFC", text), unicodedata.normalize("NFD", text)]
    forms += [f"{text}\r", f"\ufeff{text}\r", f"\ufeff{text}"]
    return [form.encode(errors="surrogateescape") for form in dict.fromkeys(forms)]


def digest_of(data: bytes) -> str:
    """Return what identifies the wrapped key in a `gocryptfs.conf`; "" if there is none."""
    config = _decoded(data)
    return "" if config is None else hashlib.sha256(config.encrypted_key).hexdigest()


def _decoded(data: bytes) -> _Config | None:
    try:
        return msgspec.json.decode(data, type=_Config)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None


def _is_sane(how: _Scrypt) -> bool:
    is_cost = COST_MIN <= how.n <= COST_MAX and how.n.bit_count() == 1
    is_usual = (how.r, how.p, how.key_len) == (BLOCK_SIZE, LANES, KEY_BYTES)
    return is_cost and is_usual and len(how.salt) >= SALT_BYTES


def _wrapper(how: _Scrypt, passphrase: bytes) -> Contents:
    from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

    hashed = Scrypt(how.salt, how.key_len, how.n, how.r, how.p).derive(passphrase)
    return Contents(_derived(hashed, _FOR_CONTENTS))
