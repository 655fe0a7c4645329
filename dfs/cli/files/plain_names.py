"""Stops a command that names an encrypted folder by its path in the cluster, by mistake (E6).

This check precedes all work. While a tree is copied, `PlainGuard` checks each name. A gateway
refuses plain names by itself.
"""

import errno
import posixpath
from collections.abc import Sequence

from dfs.cli.target import CommandSession, FileSession
from dfs.errors import Code, Failure, ignoring, quoted
from dfs.remote.crypt.marks import SCHEME, belongs_in_encrypted
from dfs.rules.namespace.paths import base_name, parent_of


async def keep_out_plain(session: FileSession, sources: Sequence[bytes], into: bytes) -> None:
    """Raise if an encrypted folder would get a plain name or file. Ciphertext may enter."""
    if not isinstance(session, CommandSession):
        return
    from dfs.library.encrypted_folders import marked_above

    into = posixpath.normpath(into)
    if not (top := await marked_above(session.fs, into) or await _behind_symlink(session, into)):
        return
    names = [*map(base_name, sources), *filter(None, into.removeprefix(top).split(b"/"))]
    if not all(map(belongs_in_encrypted, names)):
        text = f"{quoted(top)} is an encrypted folder, and takes no unencrypted files"
        remedy = f"name it as {SCHEME}NAME (`dfs crypt list`)"
        raise Failure(Code.ERRNO, f"{text}: {remedy}", errno=errno.EPERM)


async def _behind_symlink(session: CommandSession, path: bytes) -> bytes:
    """Return the last existing directory of a path if it is in an encrypted folder, or b""."""
    from dfs.remote.crypt.marked_folders import is_encrypted

    while base_name(path) not in (b"", b".", b".."):
        with ignoring(Code.ERRNO):
            found = await session.tree.find(path + b"/")
            return path if await is_encrypted(session.client, found.inode, {}) else b""
        path = parent_of(path)
    return b""
