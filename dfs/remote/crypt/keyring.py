"""The encrypted folders that are unlocked on this device (E1).

`CONFIG/crypt/NAME.json` is an `Unlocked`, with `"format": "dfs crypt 1"` and mode 0600. CONFIG is
the directory of `drive.json`. It holds no token. Everything raises Failure CONFIG, or OSError.
"""

import errno
import os
import re
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import msgspec

from dfs.errors import Code, Failure, printable, unknown_format
from dfs.remote.crypt.keys import KEY_BYTES, Key
from dfs.remote.crypt.marks import SCHEME
from dfs.remote.rest.connections import config_directory

FORMAT = "dfs crypt 1"
ENOKEY = getattr(errno, "ENOKEY", errno.EACCES)
_NAME = re.compile(r"[a-z0-9][a-z0-9._-]{0,63}")  # some file systems take capitals for these


class Unlocked(msgspec.Struct, frozen=True, kw_only=True):
    """A folder with its key, reached through the client.toml `config` or the gateway `url`.

    `path` has no leading slash if it is a share. `top` is the folder's id, and `digest` that of its
    `gocryptfs.conf`, when it was unlocked.
    """

    format: str = FORMAT
    name: str
    config: str
    url: str
    path: bytes
    top: int
    digest: str
    master: Annotated[bytes, msgspec.Meta(min_length=KEY_BYTES, max_length=KEY_BYTES)]

    @property
    def label(self) -> str:
        return SCHEME + self.name

    @property
    def is_share(self) -> bool:
        return not self.path.startswith(b"/")

    def key(self) -> Key:
        return Key(self.master)

    def __repr__(self) -> str:
        return f"<Unlocked {self.label}>"


def directory() -> Path:
    return config_directory() / "crypt"


def path_of(name: str) -> Path:
    if not _NAME.fullmatch(name):
        text = (
            f"{name!r} cannot name an encrypted folder: use up to 64 small letters, digits and ._-"
        )
        raise Failure(Code.CONFIG, printable(text))
    return directory() / f"{name}.json"


def find(name: str) -> Unlocked | None:
    path = path_of(name)
    try:
        found = msgspec.json.decode(path.read_bytes())
        if isinstance(found, dict) and found.get("format", FORMAT) != FORMAT:
            raise unknown_format(str(path), f"its format is {found['format']!r}")
        return msgspec.structs.replace(msgspec.convert(found, Unlocked), name=name)
    except FileNotFoundError:
        return None
    except msgspec.DecodeError, UnicodeDecodeError:
        text = f"{path} is damaged: remove it, and `dfs crypt unlock` the folder again"
        raise Failure(Code.CONFIG, text) from None


def get(name: str) -> Unlocked:
    """A locked name is an error, so that nothing is ever written in its place unencrypted."""
    found = find(name)
    if found is None:
        text = f"{SCHEME}{name} is locked on this device: `dfs crypt unlock {name} PATH` opens it"
        raise Failure(Code.CONFIG, text, errno=ENOKEY)
    return found


def all_unlocked() -> list[Unlocked]:
    names = sorted(path.stem for path in directory().glob("*.json"))
    return [found for name in names if _NAME.fullmatch(name) and (found := find(name))]


def store(unlocked: Unlocked) -> None:
    path = path_of(unlocked.name)
    config_directory().mkdir(0o700, parents=True, exist_ok=True)
    directory().mkdir(0o700, exist_ok=True)
    descriptor, new = tempfile.mkstemp(dir=directory())  # with mode 0600
    try:
        with open(descriptor, "wb") as file:
            file.write(msgspec.json.format(msgspec.json.encode(unlocked)))
            file.flush()
            os.fsync(descriptor)
        os.replace(new, path)
    finally:
        with suppress(FileNotFoundError):
            os.unlink(new)


def forget(name: str) -> None:
    path_of(name).unlink(missing_ok=True)
