"""Makes the key file of a storage class, as `chunkserver.packs.storage` reads it.

An existing key is never replaced, since packs may need it. A new one is durable, and private to
the user as whom the chunkserver runs.
"""

import os
import pwd
import stat
from contextlib import suppress

from dfs.errors import Code, Failure
from dfs.messages.classes import NAME, NAME_RULE
from dfs.runtime.real import RealEnv

KEY_BYTES = 32
SERVERS_USER = "dfs"  # of the Debian package


def path_of(name: str, directory: str | None, cluster_key: str) -> str:
    """Without a `directory` the file is in `keys` beside `cluster_key`."""
    if not NAME.fullmatch(name):
        raise Failure(Code.CONFIG, f"{name[:80]!r} cannot be the name of a key: {NAME_RULE}")
    directory = os.path.abspath(directory or os.path.join(os.path.dirname(cluster_key), "keys"))
    return os.path.join(directory, f"{name}.key")


def make(name: str, directory: str | None, cluster_key: str, text: str = "") -> str:
    """Return the new file's path. It has `text`, or else a random key."""
    path = path_of(name, directory, cluster_key)
    directory = os.path.dirname(path)
    try:
        owner = _owner(cluster_key or (directory if os.path.isdir(directory) else "/"))
        with suppress(FileExistsError):
            os.mkdir(directory, 0o700)
            os.chown(directory, *owner)
        _write(path, text or RealEnv("cli").random.token(KEY_BYTES).hex() + "\n", owner)
    except FileExistsError:
        raise Failure(Code.CONFIG, f"{path} exists already: use it, or another name") from None
    except OSError as error:
        raise _refusal(path, error) from None
    return path


def rewrite(path: str, text: str) -> None:
    """Replace a file by another form of the same key, with the same owner and permissions."""
    real = os.path.realpath(path)  # replacing a link would leave the old form behind
    temporary = f"{real}.{RealEnv('cli').random.token(4).hex()}.new"
    try:
        old = os.stat(real)
        _write(temporary, text, (old.st_uid, old.st_gid))
        os.chmod(temporary, stat.S_IMODE(old.st_mode))
        os.replace(temporary, real)
        _sync(os.path.dirname(real))
    except OSError as error:
        raise _refusal(path, error) from None
    finally:
        with suppress(OSError):
            os.unlink(temporary)


def _refusal(path: str, error: OSError) -> Failure:
    text = f"{path}: {error.strerror}: try it with sudo, or give another --dir"
    return Failure(Code.CONFIG, text)


def _owner(like: str) -> tuple[int, int]:
    """Return uid and gid of the user who reads that file. -1: the caller, unless that is root."""
    if os.geteuid():
        return -1, -1
    found = os.stat(like)
    with suppress(KeyError):
        user = pwd.getpwnam(SERVERS_USER)
        if not found.st_uid and found.st_gid == user.pw_gid:
            return user.pw_uid, user.pw_gid
    return found.st_uid, found.st_gid


def _write(path: str, text: str, owner: tuple[int, int]) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        with open(descriptor, "w", encoding="ascii") as file:
            os.fchown(descriptor, *owner)
            file.write(text)
    except BaseException:
        os.unlink(path)
        raise
    directory = os.path.dirname(path)
    for each in (path, directory, os.path.dirname(directory)):
        _sync(each)


def _sync(path: str) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
