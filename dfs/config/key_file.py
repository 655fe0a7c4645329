"""The cluster's keys: reads key files, and keeps a keyring up to date with its file.

Format of the file: each line of 32 or more hexadecimal digits is a key, and the key is the text of
the line. A file with any other line is a single key: its bytes without white space at both ends. A
process uses the first key for its own connections, and accepts all keys from others. So a key can
be replaced step by step while the cluster runs (`docs/operate/security.md`).

A file that has hexadecimal keys and something else, such as a blank line, is almost always a
mistake. A process that starts takes it for a single key all the same, since a cluster may have run
with it for years. A running process keeps the keys that it has.

The file of a credential has one line: "dfs-credential-1", its name, and 64 hexadecimal digits, with
a space between them. That of a volume ends with the volume's inode number, which a mount needs
before any master answers. For a volume of another shard than 0 the line begins with
"dfs-credential-2", and ends with the addresses of that shard's masters, with commas between them.
The whole line is the secret. A running process keeps its credential.

Invariant: a keyring has at least one key. An unusable file changes nothing.
"""

import hashlib
import logging
import os
import re
import stat
from collections.abc import Sequence
from pathlib import Path

from dfs.config import text_file
from dfs.errors import Code, Failure

log = logging.getLogger(__name__)

KEY_MIN_BYTES = 16
_LINE = re.compile(rb"[0-9A-Fa-f]{32,}")
_FINGERPRINT_DIGITS = 8
CREDENTIAL_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
CREDENTIAL_NAME_RULE = "a name has up to 64 letters and digits; after the first, also . _ and -"
_CREDENTIAL_MAGIC = b"dfs-credential-"
_CREDENTIAL = re.compile(
    rb"%s[12] (%s) [0-9a-f]{64}(?: ([0-9]{1,18})(?: ([!-~]{1,4096}))?)?"
    % (_CREDENTIAL_MAGIC, CREDENTIAL_NAME.pattern.encode())
)

_Version = tuple[int, int, int]
_NONE = (0, 0, 0)


class Keyring:
    """The keys that this node accepts. It uses `first` for its own connections.

    `problem` says why the file, as it is now, was not taken; "" if it was.
    """

    def __init__(self, keys: tuple[bytes, ...], path: str = "", version: _Version = _NONE) -> None:
        self.keys, self.problem = keys, ""
        self._path, self._version = path, version

    @classmethod
    def load(cls, path: str) -> Keyring:
        """Read the keys of a file. `refresh` reads it again. Raises Failure(CONFIG)."""
        version, content = _version_of(path), _read(path)
        if stray := _stray_line(content):
            text = "key file %s counts as one key, with all its bytes. If that is a mistake, %s"
            log.warning(text, path, stray)
        return cls(_keys_in(content), path, version)

    @property
    def first(self) -> bytes:
        return self.keys[0]

    @property
    def fingerprints(self) -> tuple[str, ...]:
        return tuple(map(fingerprint, self.keys))

    def refresh(self) -> None:
        """Read the file again if it has changed."""
        if not self._path:
            return
        version = _version_of(self._path)
        if version == self._version:
            return
        self._version = version
        try:
            self.keys, self.problem = self._changed_keys(), ""
        except Failure as failure:
            self.problem = failure.message
            log.warning("%s; the keys read before stay in use", failure.message)
        else:
            log.info("key file %s: now %s", self._path, ", ".join(self.fingerprints))

    def _changed_keys(self) -> tuple[bytes, ...]:
        """Return the keys of the changed file. Raises Failure(CONFIG) if it has a mistake."""
        content = _read(self._path)
        keys = _keys_in(content)
        if keys != self.keys and (credential_name(keys[0]) or credential_name(self.first)):
            text = f"key file {self._path}: a change of the credential needs a restart"
            raise Failure(Code.CONFIG, text)
        if keys != self.keys and (mistake := _stray_line(content) or self._joined_line(keys)):
            raise Failure(Code.CONFIG, f"key file {self._path}: {mistake}")
        return keys

    def _joined_line(self, keys: tuple[bytes, ...]) -> str:
        """Name a key that was appended to one in use, because the file had no last line break."""
        for number, key in enumerate(keys, 1):
            rests = (key[len(old) :] for old in self.keys if key.startswith(old))
            if key not in self.keys and any(map(_LINE.fullmatch, rests)):
                return f"line {number} has two keys: put a line break between them"
        return ""


def credential_line(
    name: str, random_bytes: bytes, volume: int = 0, masters: Sequence[str] = ()
) -> bytes:
    """Return the contents of a credential's file."""
    words = (
        "2" if masters else "1",
        name,
        random_bytes.hex(),
        str(volume or ""),
        ",".join(masters),
    )
    return _CREDENTIAL_MAGIC + " ".join(filter(None, words)).encode()


def credential_masters(key: bytes) -> tuple[str, ...]:
    """Return the masters of the volume's shard when the secret was made; () for shard 0."""
    found = _CREDENTIAL.fullmatch(key)
    return tuple(found[3].decode().split(",")) if found and found[3] else ()


def credential_volume(key: bytes) -> int:
    """Return the inode of the volume that this secret opens; 0 for any other key."""
    found = _CREDENTIAL.fullmatch(key)
    return int(found[2] or 0) if found else 0


def credential_name(key: bytes) -> str:
    """Return the name of the credential whose secret this is; "" for a cluster key."""
    found = _CREDENTIAL.fullmatch(key)
    return found[1].decode() if found else ""


def refuse_credential(path: str, who: str) -> None:
    """Raise Failure(CONFIG) if the key file of a service has a credential."""
    if credential_name(read_keys(path)[0]):
        raise Failure(
            Code.CONFIG, f"key file {path} has a credential, and {who} needs the cluster key"
        )


def read_keys(path: str) -> tuple[bytes, ...]:
    """Return the keys in a file, each once. Raises Failure(CONFIG)."""
    return _keys_in(_read(path))


def _read(path: str) -> bytes:
    content = text_file.read(path, "key file")
    _refuse_if_public(path)
    if len(content.strip()) < KEY_MIN_BYTES:
        raise Failure(Code.CONFIG, f"key file {path}: expected at least {KEY_MIN_BYTES} bytes")
    if _CREDENTIAL_MAGIC in content and not credential_name(content.strip()):
        text = "its credential is damaged, or of a newer release: copy the file again, as it is"
        raise Failure(Code.CONFIG, f"key file {path}: {text}")
    return content


def _keys_in(content: bytes) -> tuple[bytes, ...]:
    whole = content.strip()
    lines = [line.strip() for line in whole.splitlines()]
    return tuple(dict.fromkeys(lines)) if all(map(_LINE.fullmatch, lines)) else (whole,)


def _stray_line(content: bytes) -> str:
    """Name the first line that is no key, in a file that has hexadecimal keys; otherwise ""."""
    if credential_name(content.strip()):
        return ""
    if not _LINE.search(content.replace(b"\0", b"")):  # UTF-16 has a NUL in each digit
        return ""
    skipped = content[: len(content) - len(content.lstrip())].count(b"\n")
    for number, line in enumerate(content.strip().splitlines(), skipped + 1):
        if _LINE.fullmatch(line.strip()):
            continue
        if not line.strip():
            return f"line {number} is blank: remove it"
        if text_file.encoding_of(line) != "utf-8":
            problem = f"line {number} begins with a byte order mark, or is UTF-16"
            return f"{problem}: save the file as plain ASCII"
        return f"line {number} is no key: a line has 32 or more hexadecimal digits and nothing else"
    return ""


def fingerprint(key: bytes) -> str:
    """Return a short name of a key. It may be shown to everybody who has a key."""
    return hashlib.sha256(b"dfs cluster key " + key).hexdigest()[:_FINGERPRINT_DIGITS]


def oddity(key: bytes) -> str:
    """Say what may have got into a key by mistake when its file was saved; "" for nothing."""
    if text_file.encoding_of(key) != "utf-8":
        return "byte order marks or UTF-16"
    if key.startswith((b'"', b"'")):
        return "quotes"
    if key.startswith(b"#"):
        return "comments"
    if b"\n" in key:
        return "several lines"
    return "capital letters" if _LINE.fullmatch(key) and key != key.lower() else ""


def _refuse_if_public(path: str) -> None:
    """Raise Failure(CONFIG) if every user of this machine can read or change the file."""
    real = Path(path).resolve()
    try:
        mode, above = real.stat().st_mode, [one.stat().st_mode for one in real.parents]
    except OSError:
        return  # such as a pipe
    is_open = stat.S_ISREG(mode) and mode & (stat.S_IROTH | stat.S_IWOTH)
    if is_open and all(one & stat.S_IXOTH for one in above):
        text = f"key file {path} is open to every user of this machine"
        raise Failure(Code.CONFIG, f"{text}: `chmod o-rw` it, and give those who need it its group")


def _version_of(path: str) -> _Version:
    """Return a value that changes when the file changes, or its permissions."""
    try:
        found = os.stat(path)
    except OSError:
        return _NONE
    return found.st_ctime_ns, found.st_size, found.st_ino
