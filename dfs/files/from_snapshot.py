"""Gives a file the state that it has in a snapshot: bytes, time and extended attributes.

Owner and permissions of the present file stay, and the present contents go to the trash. A file
with several names is rewritten in place, so that all of them get the old state. Any other is
replaced in one step. Contents that were in an encrypted class return to one.
"""

import errno
import stat
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from dfs.client.classes import keep_home, number_in, protection_in
from dfs.client.tree import require
from dfs.errors import os_failure
from dfs.files.content import Version
from dfs.files.emptying import empty_for_copy
from dfs.files.encrypted import RECORD, record_if_encrypted
from dfs.files.identities import IdentityFinder
from dfs.files.inheritance import give_attribute
from dfs.files.replacing import FinalName, NewFile
from dfs.files.user_files import Files, attribute_of
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import RemoveXattr, SetAttributes, SetXattr
from dfs.rules.namespace.permissions import WRITE
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.snapshot_inodes import present_of
from dfs.rules.namespace.storage_classes import key_of, when_restored

# Returns S3's record for a restored file: `dfs.gateway.s3.store.record.of_restored`.
Records = Callable[[bytes, Attributes, bytes, Attributes], bytes]
_USER = b"user."


async def restore(
    files: Files,
    frozen: Attributes,
    directory: int,
    name: bytes,
    records: Records,
    as_new: Callable[[int], Awaitable[None]],
) -> None:
    """`as_new` gives a file its owner and permissions if there is no present one."""
    version = await Version.of(files, await files.open(frozen.inode), takes_ciphertext=True)

    async def choose() -> FinalName:
        old = await files.child(directory, name)
        if old is not None and not stat.S_ISREG(old.mode):
            raise os_failure(errno.EISDIR if stat.S_ISDIR(old.mode) else errno.EEXIST)
        if old is not None:
            require(old, files.caller, WRITE, name)
            await files.s3_rules.check_version(old.inode)
        return FinalName(name, old)

    try:
        old = (await choose()).old
        if old is not None and old.nlink > 1 and old.inode == present_of(frozen.inode):
            await _rewrite(files, version, old)
            await _take_attributes(files, frozen, old.inode, old, records)
        else:
            writer = files.as_s3() if version.record else files  # a bucket may need ciphertext
            async with await NewFile.begin(writer, directory, 0o600, replaces=True) as new:
                made = new.attributes
                protection = await protection_in(files.client, frozen, shard_of(directory))
                if old is not None and key_of(old.storage_class):
                    await new.protect_like(old)
                elif old is not None or not key_of(made.storage_class):
                    await new.protect_as(protection)
                await version.copy_to(new.file)
                inode = (await new.finish()).inode

                async def adjust(place: FinalName) -> None:
                    if place.old is None:
                        await as_new(inode)
                        own = await number_in(files.client, frozen, shard_of(directory))
                        await new.take_class(when_restored(own, made.storage_class))
                        await keep_home(files.client, frozen, made)
                    elif not key_of(place.old.storage_class):
                        await new.protect_as(protection)
                    await _take_attributes(files, frozen, inode, place.old, records)

                await new.publish(choose, adjust)
            await IdentityFinder(files.client).revive(frozen.inode, inode, directory)
        await files.commit()
    finally:
        await version.close()


async def _rewrite(files: Files, version: Version, old: Attributes) -> None:
    file = await files.client.open_file(old.inode, files.caller, write=True)
    try:
        await empty_for_copy(files, old.inode, source=version.attributes)
        await version.copy_to(file)
        await file.sync()
    finally:
        await file.close()


async def _take_attributes(
    files: Files, frozen: Attributes, inode: int, old: Attributes | None, records: Records
) -> None:
    client = files.client
    for name in await client.list_xattrs(inode, ROOT):
        if name.startswith(_USER):
            await files.perform(RemoveXattr(inode, name, ROOT))
    await copy_attributes(files, frozen.inode, inode, (_USER,))
    if old is None:  # otherwise programs like make and rsync have to see that it has changed
        await files.perform(SetAttributes(inode, ROOT, mtime_ns=frozen.mtime_ns))
    own = await attribute_of(client, frozen.inode, RECORD, ROOT) or b""
    present = b"" if old is None else await attribute_of(client, old.inode, RECORD, ROOT) or b""
    if client.rights is not None and not await record_if_encrypted(files, frozen, None):
        return  # a credential writes no records, and only ciphertext cannot do without one
    if own or present:
        then = replace(frozen, inode=present_of(frozen.inode))
        record = records(own, then, present, await client.attributes(inode))
        await files.perform(SetXattr(inode, RECORD, record, 0, ROOT))


async def copy_attributes(
    files: Files, source: int, target: int, prefixes: tuple[bytes, ...]
) -> None:
    """Copy the extended attributes whose names begin with one of these."""
    for name in await files.client.list_xattrs(source, ROOT):
        if name.startswith(prefixes):
            value = await files.client.get_xattr(source, name, ROOT)
            await give_attribute(files, target, name, value)
