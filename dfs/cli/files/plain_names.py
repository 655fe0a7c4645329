"""Stops a command that names an encrypted folder by its path in the cluster, by mistake (E6).

A gateway refuses that by itself.
"""

from __future__ import annotations

import errno
import posixpath
from collections.abc import Sequence

from dfs.cli.target import CommandSession, FileSession
from dfs.crypt.marks import CONFIG_NAME, SCHEME, looks_encrypted
from dfs.errors import Code, Failure, quoted
from dfs.namespace.paths import base_name


async def keep_out_plain(session: FileSession, sources: Sequence[bytes], into: bytes) -> None:
    """Raise if an encrypted folder would get a plain name or file. Ciphertext may enter."""
    if not isinstance(session, CommandSession):
        return
    from dfs.library.encrypted_folders import marked_above

    into = posixpath.normpath(into)
    if not (top := await marked_above(session.fs, into)):
        return
    names = [*map(base_name, sources), *filter(None, into.removeprefix(top).split(b"/"))]
    if not all(looks_encrypted(name) or name == CONFIG_NAME for name in names):
        text = f"{quoted(top)} is an encrypted folder, and takes no unencrypted files"
        remedy = f"name it as {SCHEME}NAME (`dfs crypt list`)"
        raise Failure(Code.ERRNO, f"{text}: {remedy}", errno=errno.EPERM)
