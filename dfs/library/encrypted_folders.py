"""Makes an encrypted folder in the cluster, and checks that a key belongs to one.

Nothing that is read here can weaken the encryption (E1). It only keeps a device from writing into
a folder whose members could not read the files.
"""

import errno
from contextlib import aclosing

from dfs.errors import Code, Failure, ignoring, os_failure, quoted
from dfs.library.backend import Backend, OpenFlags
from dfs.library.trees import Strict, find_or_none, walk
from dfs.remote.crypt import keys
from dfs.remote.crypt.contents import HEADER_BYTES, STORED_BLOCK_BYTES
from dfs.remote.crypt.keyring import Unlocked
from dfs.remote.crypt.keys import CONFIG_MAX_BYTES, Key
from dfs.remote.crypt.marks import CONFIG_NAME, MARK, MARK_VALUE
from dfs.rules.namespace.paths import HIDDEN, base_name, join, parent_of

LOOKED_AT_MAX, FILES_TRIED = 10_000, 20  # to check a key


async def require_usable(backend: Backend, path: bytes) -> None:
    """Raise unless a path is free or an empty directory, outside of any encrypted folder."""
    if not base_name(path):
        raise Failure(Code.CONFIG, "the cluster's root cannot be encrypted: name a folder")
    found = await find_or_none(backend, path)
    if found is not None and not found.is_directory:
        raise os_failure(errno.ENOTDIR, quoted(path))
    if top := await marked_above(backend, parent_of(path)):
        text = f"{quoted(path)} is in the encrypted folder {quoted(top)}: choose another place"
        raise Failure(Code.ERRNO, text, errno=errno.EINVAL)
    if found is None:
        return
    if await find_or_none(backend, join(path, CONFIG_NAME)):
        text = f"{quoted(path)} is encrypted already: `dfs crypt unlock` opens it"
        raise Failure(Code.ERRNO, text, errno=errno.EEXIST)
    async for name, _ in backend.entries(found, path):
        if not name.startswith(HIDDEN):
            text = f"{quoted(path)} has files, which would stay readable: name a new folder"
            raise Failure(Code.ERRNO, text, errno=errno.ENOTEMPTY)


async def create(backend: Backend, path: bytes, config: bytes) -> None:
    """Raises EEXIST if somebody else has been faster."""
    async with backend.durably():
        if await find_or_none(backend, path) is None:
            await backend.mkdir(path)
        await backend.set_xattr(path, MARK, MARK_VALUE)
    await write_config(backend, path, config, exclusive=True)


async def write_config(
    backend: Backend, path: bytes, config: bytes, *, exclusive: bool = False
) -> None:
    """An existing `gocryptfs.conf` keeps its permissions."""
    file = await backend.replace(join(path, CONFIG_NAME), exclusive=exclusive)
    try:
        await file.write(0, config)
    except BaseException:
        await file.discard()
        raise
    await file.close()


async def read_config(backend: Backend, path: bytes, *, is_needed: bool = True) -> bytes:
    """Return a folder's `gocryptfs.conf`; b"" if it has none.

    Unless it `is_needed`, it may also be unreadable: gocryptfs writes it with mode 0400.
    """
    with ignoring(errno.ENOENT, *(() if is_needed else (errno.EACCES,))):
        return await _start_of(backend, join(path, CONFIG_NAME), CONFIG_MAX_BYTES)
    return b""


async def is_marked(backend: Backend, path: bytes) -> bool:
    with ignoring(Code.ERRNO):
        await backend.get_xattr(path, MARK)
        return True
    return False


async def marked_above(backend: Backend, path: bytes) -> bytes:
    """Return the encrypted folder that is or contains a directory, or b""."""
    while base_name(path):
        if await is_marked(backend, path):
            return path
        path = parent_of(path)
    return b""


async def opens_a_file(backend: Backend, path: bytes, key: Key) -> bool:
    """Whether the key decrypts the first block of one of the folder's first files."""
    looked_at = tried = 0
    async with aclosing(walk(backend, path + b"/", Lenient())) as found:
        async for one in found:
            looked_at += 1
            is_file = one.attributes.is_file and one.attributes.size_bytes > HEADER_BYTES
            if is_file and key.names.decrypt(base_name(one.path)):
                tried += 1
                with ignoring(Code.ERRNO):
                    start = await _start_of(backend, one.path, HEADER_BYTES + STORED_BLOCK_BYTES)
                    key.contents.decrypt(start)
                    if any(start[HEADER_BYTES:]):  # any key reads a hole
                        return True
            if looked_at == LOOKED_AT_MAX or tried == FILES_TRIED:
                break
    return False


async def require_same(backend: Backend, folder: Unlocked) -> None:
    """Raise unless the folder is still at its path. It may have lost its `gocryptfs.conf`."""
    digest = keys.digest_of(await read_config(backend, folder.path, is_needed=False))
    if digest and digest == folder.digest:
        return
    found = await find_or_none(backend, folder.path)
    if found is not None and found.is_directory:
        is_same = found.inode == folder.top and not digest
        if is_same or await opens_a_file(backend, folder.path, folder.key()):
            return
    text = f"{folder.label} is no longer at {quoted(folder.path)}"
    remedy = f"`dfs crypt unlock {folder.name} PATH` finds it again"
    raise Failure(Code.CONFIG, f"{text}: {remedy}", errno=errno.ESTALE)


async def _start_of(backend: Backend, path: bytes, length_bytes: int) -> bytes:
    file = await backend.open(path, OpenFlags(reads=True))
    try:
        return bytes(await file.read(0, length_bytes))
    finally:
        await file.discard()


class Lenient(Strict):
    """Lets a walk skip what it may not read."""

    def fail(self, error: Failure) -> None:
        if error.code is not Code.ERRNO:
            raise error
