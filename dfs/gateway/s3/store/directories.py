"""Directories that objects need. They are made with the first object in them, and removed with the
last.

Each is marked in its record before it gets its name. So everybody who sees it knows that it was
made for objects. Other directories belong to users. They stay until someone deletes the key of the
directory itself, puts an object in its place, or deletes the bucket. For S3 a bucket without
objects is empty, even if it has directories.
"""

import errno
import stat

from dfs.client import Client
from dfs.errors import Failure, ignoring, os_failure
from dfs.files.user_files import is_errno
from dfs.gateway.s3.auth.mount_access import WRITES
from dfs.gateway.s3.store import encrypting
from dfs.gateway.s3.store import record as records
from dfs.gateway.s3.store.files import Files
from dfs.gateway.s3.store.record import Record
from dfs.messages.common import Attributes
from dfs.rules.namespace.paths import HIDDEN


async def above(files: Files, bucket: int, names: list[bytes]) -> int:
    """The directory that is to contain the last name. Missing ones are made.

    Raises ENOTDIR, or ENOENT if other clients remove it meanwhile.
    """
    at, top = bucket, await files.attributes(bucket)
    for name in names[:-1]:
        found = await files.child(at, name)
        if found is None:
            await _make(files, at, name, top)
            found = await files.child(at, name)
        if found is None:  # it was removed together with another client's last object
            raise os_failure(errno.ENOENT)
        if not stat.S_ISDIR(found.mode):
            raise os_failure(errno.ENOTDIR)
        at = found.inode
    return at


async def nearest(client: Client, bucket: int, names: list[bytes]) -> Attributes:
    """The directory that is to contain the last name, or the one from which it would inherit."""
    directory = await client.attributes(bucket)
    with ignoring(errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG):
        for name in names[:-1]:
            below = await client.lookup(directory.inode, name)
            if not stat.S_ISDIR(below.mode):
                break
            directory = below
    return directory


async def _make(files: Files, at: int, name: bytes, top: Attributes) -> None:
    """Make a directory that is marked as made for objects, unless another client is faster.

    `top` is the bucket's directory. Users who may write there may write here, too. If S3's rules
    decide, or if root makes it, it belongs to the bucket's owner.
    """
    mode = _mode(top, await files.attributes(at))
    hidden = files.hidden_name()
    made = await files.make_directory(at, hidden, mode)
    try:
        is_owners = files.owner is not None or files.caller.uid == 0
        if is_owners and made.uid != top.uid:
            await files.give(made.inode, top.uid, top.gid)
        await files.set_record(made.inode, Record(implicit=True).encode())
        await encrypting.inherit(files, at, made.inode)
        await files.show(at, hidden, name)
    except Failure as failure:
        with files.clearing_up():
            await files.remove_directory(at, hidden)
        if not is_errno(failure, errno.EEXIST):
            raise


def _mode(top: Attributes, above: Attributes) -> int:
    """The mode for a directory made for objects in the directory `above`, below the
    bucket's `top`."""
    # The group may write, or with an ACL the named users.
    group_writes = above.acl if top.acl else top.mode & 0o020
    return 0o755 | top.mode & WRITES | (0o020 if group_writes else 0)


async def tidy(files: Files, bucket: int, names: list[bytes]) -> None:
    """Remove empty directories above the last name, if they were made for objects."""
    chain = [await files.attributes(bucket)]
    for name in names[:-1]:
        found = await files.child(chain[-1].inode, name)
        if found is None:
            break
        chain.append(found)
    for depth in range(len(chain) - 1, 0, -1):
        now = await files.child(chain[depth - 1].inode, names[depth - 1])
        if now is None or now.inode != chain[depth].inode:
            return
        if not await remove_if_made(files, chain[depth - 1].inode, names[depth - 1], now):
            return


async def remove_if_made(files: Files, at: int, name: bytes, found: Attributes) -> bool:
    """Remove a directory if it is empty and was made for objects. Returns whether it is gone.

    A hidden one is still being made. The gateway that makes it then begins again.
    """
    record = records.decode(await files.record(found.inode))
    is_ours = name.startswith(HIDDEN) or (record.implicit and not record.is_object)
    return is_ours and await files.remove_directory(at, name, found)


async def remove(files: Files, bucket: int, names: list[bytes]) -> None:
    """Remove a directory if it is empty, even if a user made it."""
    at = bucket
    for name in names[:-1]:
        found = await files.child(at, name)
        if found is None or not stat.S_ISDIR(found.mode):
            return
        at = found.inode
    found = await files.child(at, names[-1])
    if found is not None and stat.S_ISDIR(found.mode):
        await files.remove_directory(at, names[-1], found)


async def give_way(files: Files, at: int, name: bytes) -> bool:
    """Remove a tree of empty directories, which no listing shows. Returns whether it is gone."""
    found = await files.child(at, name)
    if found is None or not stat.S_ISDIR(found.mode):
        return True
    is_object = records.decode(await files.record(found.inode)).is_object
    if is_object or await first_file(files, found.inode) is not None:
        return False
    walk = await files.walk(found.inode, revisits=True)
    async for entry in walk:
        if walk.is_leaving:
            await files.remove_directory(walk.parent.attributes.inode, entry.name)
    return await files.remove_directory(at, name)


async def first_file(files: Files, directory: int) -> bytes | None:
    """The path of the first object or file in the directory; None if there are only directories.

    Files that gateways have begun to write do not count.
    """
    walk = await files.walk(directory)
    async for entry in walk:
        is_directory = stat.S_ISDIR(entry.attributes.mode)
        if entry.name.startswith(HIDDEN):
            walk.prune()
        elif not is_directory or records.decode(entry.xattr).is_object:
            return b"/".join(one.name for one in walk.trail) + (b"/" if is_directory else b"")
    return None


async def clear(files: Files, directory: int) -> None:
    """Remove the directories in it, and files that gateways have begun. Anything else stays."""
    walk = await files.walk(directory, revisits=True)
    async for entry in walk:
        if walk.is_leaving:
            await files.remove_directory(walk.parent.attributes.inode, entry.name)
        elif entry.name.startswith(HIDDEN) and not stat.S_ISDIR(entry.attributes.mode):
            await files.unlink(walk.parent.attributes.inode, entry.name)
