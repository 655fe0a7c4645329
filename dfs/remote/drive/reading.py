"""Reads one version of a local file: its stat is the same before and after (D3)."""

import errno
import hashlib
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial

from dfs.remote.drive.nodes import Local
from dfs.remote.drive.seams import Env, File, Folder, Name

PIECE_BYTES = 4 << 20


def changed() -> OSError:
    """Return the error for a local file that is no longer as it was scanned."""
    return OSError(errno.ESTALE, "it keeps changing")


@contextmanager
def unchanged(folder: Folder, name: Name, node: Local) -> Iterator[File]:
    """A context with the open file. Raises ESTALE unless it is as scanned, before and after."""
    with closing(folder.open(name)) as file:
        if not node.is_as(file.stat()):
            raise changed()
        yield file
        if not node.is_as(file.stat()):
            raise changed()


def read_small(folder: Folder, name: Name, node: Local) -> tuple[bytes, bytes]:
    """Return a file's bytes and their sum. Raises ESTALE unless that is the node's, if known."""
    with unchanged(folder, name, node) as file:
        data = file.read(0, node.size_bytes)
    sum = hashlib.sha256(data).digest()
    if node.sum not in (b"", sum):
        raise changed()
    return data, sum


async def feed(env: Env, file: File, size_bytes: int, take: Callable[[bytes], None]) -> None:
    """Pass a file's bytes to a function, in a worker thread."""

    def one(offset: int) -> None:
        take(file.read(offset, min(PIECE_BYTES, size_bytes - offset)))

    for offset in range(0, size_bytes, PIECE_BYTES):
        await env.run_blocking(partial(one, offset))


async def sum_of(env: Env, folder: Folder, name: Name, node: Local) -> bytes:
    """Return the sum of a large file."""
    found = hashlib.sha256()
    with unchanged(folder, name, node) as file:
        await feed(env, file, node.size_bytes, found.update)
    return found.digest()
