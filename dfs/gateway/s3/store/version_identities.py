"""Lets an old version that becomes current again keep its own links and comments, and no others.

The versions of a key may be those of several files, and the delete markers between them can be
removed. So a version counts as the same file only if it once had that file's identity.

The masters know that of a version which is a link. One that is a copy has the attribute `COPIED`:
a `FileIdentity` as JSON, with the copy as its `holder`. So the attribute means nothing on a file
that inherits it.
"""

import errno
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from dfs.errors import ignoring
from dfs.files.identities import IdentityFinder
from dfs.files.user_files import Files, attribute_of
from dfs.gateway.s3.store.record import Found
from dfs.messages.common import ROOT
from dfs.messages.identities import FileIdentity
from dfs.messages.operations import SetXattr

COPIED = b"trusted.web.version_of"


async def note_copy(files: Files, original: int, copy: int) -> None:
    identity = await IdentityFinder(files.client).held_by(original)
    if identity.number:
        value = msgspec.json.encode(replace(identity, holder=copy))
        await files.perform(SetXattr(copy, COPIED, value, 0, ROOT))


async def identity_of(files: Files, version: int) -> FileIdentity:
    """Return the file of which this is an old version, with its present holder."""
    identities = IdentityFinder(files.client)
    with suppress(msgspec.DecodeError), ignoring(errno.ENOENT):
        stored = await attribute_of(files.client, version, COPIED, ROOT)
        noted = msgspec.json.decode(stored or b"", type=FileIdentity)
        if noted.holder == version:
            return replace(noted, holder=await identities.holder_of(noted.number))
    (identity,) = await identities.of_versions([version])
    return identity


async def keep_apart(files: Files, version: Found, current: Found, copy: Found) -> None:
    """Prepare the copy of a version, which is about to replace the current object.

    If they are different files, it gets an identity now. Otherwise the masters would see a save.
    """
    identities = IdentityFinder(files.client)
    own = await identity_of(files, version.attributes.inode)
    replaced = await identities.held_by(current.attributes.inode)
    if replaced.number in (0, own.number):
        return
    await files.commit()
    if own.holder == version.attributes.inode and version.attributes.nlink == 1:
        await identities.pass_to(own, copy.attributes.inode, copy.directory)
    else:
        await identities.pass_if_deleted(own, copy.attributes.inode, copy.directory)
    await identities.assign(copy.attributes.inode, copy.directory)
