"""Translates between the paths that a user sees in an encrypted folder, and those in the cluster.

No path leads out of the folder: `..` is resolved by the text, and symbolic links are not followed.
"""

import binascii
import errno
import stat
from collections.abc import Iterator
from contextlib import contextmanager

from dfs.errors import Code, Failure, os_failure, quoted
from dfs.library.sides import TEMPORARY_PREFIX
from dfs.remote.crypt import contents
from dfs.remote.crypt.contents import undecryptable
from dfs.remote.crypt.keys import Key
from dfs.remote.crypt.marks import CONFIG_NAME, UNDECRYPTABLE, why_unreadable
from dfs.remote.crypt.names import from_base64
from dfs.rules.namespace.paths import HIDDEN, join


class EncryptedPaths:
    """`top` is the folder in the cluster. The user's paths begin with `prefix`, or with a slash."""

    def __init__(self, key: Key, top: bytes, prefix: bytes = b"") -> None:
        self.key, self.top, self._prefix = key, top, prefix
        self._prefix_names = [name for name in prefix.split(b"/") if name]

    def names(self, path: bytes) -> list[bytes]:
        """Return the plain names below the top."""
        given = [name for name in path.split(b"/") if name not in (b"", b".")]
        count, names = len(self._prefix_names), list[bytes]()
        if given[:count] != self._prefix_names:
            text = f"{quoted(path)} is not in the encrypted folder {quoted(self._prefix)}"
            raise Failure(Code.ERRNO, text, errno=errno.EINVAL)
        for name in given[count:]:
            if name == b"..":
                del names[-1:]
            else:
                names.append(name)
        return names

    def stored(self, path: bytes) -> bytes:
        """Return the cluster's path."""
        end = b"/" if path.endswith(b"/") else b""
        return b"/".join([self.top, *map(self.key.names.encrypt, self.names(path))]) + end

    def stored_entry(self, path: bytes) -> bytes:
        """Like `stored`, for what is moved, replaced or removed. That is never the top."""
        if not self.names(path) or path.rstrip(b"/").rpartition(b"/")[2] in (b".", b".."):
            raise os_failure(errno.EINVAL, quoted(path))
        return self.stored(path)

    def plain(self, stored: bytes) -> bytes | None:
        """Return the user's path; None if it is outside of the folder, or does not decrypt."""
        if not (stored + b"/").startswith(self.top + b"/"):
            return None
        names = [self.key.names.decrypt(one) for one in stored[len(self.top) :].split(b"/") if one]
        if None in names:
            return None
        return b"/".join([self._prefix, *filter(None, names)]) or b"/"

    def foreign(self, directory: bytes, name: bytes) -> Failure | None:
        """Return the report of a name that does not decrypt (E4); None if it belongs there."""
        is_config = name == CONFIG_NAME and not self.names(directory)
        if is_config or name.startswith((HIDDEN, TEMPORARY_PREFIX)):
            return None
        text = f"{quoted(join(self.stored(directory), name))}: {why_unreadable(name)}"
        return Failure(Code.ERRNO, text, detail=UNDECRYPTABLE)

    def readable(self, text: str) -> str:
        """Return a message with the user's paths in place of the cluster's."""
        top, prefix = quoted(self.top), quoted(self._prefix)
        text = text.replace(f"{top}/", f"{prefix}/").replace(f"{top}:", f"{prefix or '/'}:")
        return self.key.names.decrypt_within(text)

    @contextmanager
    def naming(self) -> Iterator[None]:
        """A context whose failures have the user's paths."""
        try:
            yield
        except Failure as failure:
            if failure.code is Code.ERRNO and failure.detail != UNDECRYPTABLE:
                failure.message = self.readable(failure.message)
            raise

    def link_target(self, stored: bytes, path: bytes) -> bytes:
        with decrypting(path):
            return self.key.contents.decrypt_value(from_base64(stored))


@contextmanager
def decrypting(path: bytes) -> Iterator[None]:
    """A context in which what does not decrypt is reported with that path."""
    try:
        yield
    except Failure, binascii.Error:
        raise undecryptable(quoted(path)) from None


def plain_size(mode: int, stored_bytes: int) -> int:
    """Return the size of a file, or the length of a link's target."""
    if stat.S_ISLNK(mode):
        return max(0, stored_bytes * 3 // 4 - contents.OVERHEAD_BYTES)
    return contents.plain_size(stored_bytes) if stat.S_ISREG(mode) else stored_bytes
