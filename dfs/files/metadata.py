"""Reads the metadata of a file in the cluster, and gives it to a copy.

`dfs.rules.namespace.copies` has the policies. What a replacement keeps of the file that it replaces
is another matter: `dfs.files.inheritance`. Nothing is committed here.
"""

import errno
import stat

from msgspec.structs import replace

from dfs.client import Client
from dfs.client.classes import protection_in, set_class
from dfs.errors import ignoring, os_failure
from dfs.files.inheritance import give_attribute
from dfs.files.user_files import Files, attribute_of
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import SetAttributes, SetXattr
from dfs.rules.namespace import acls
from dfs.rules.namespace.copies import (
    Metadata,
    Policy,
    may_keep_mask,
    no_acls,
    with_group_write,
    without_acl,
    without_set_id,
)
from dfs.rules.namespace.permissions import in_group, owns
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.storage_classes import key_of


async def read_metadata(files: Files, original: Attributes, policy: Policy) -> Metadata:
    """Return what the policy keeps, as far as the user may read it."""
    xattrs = no_acls(original.mode, policy)
    for name in await files.client.list_xattrs(original.inode, files.caller):
        if name.startswith(policy.xattrs):
            with ignoring(errno.ENODATA, errno.EACCES):
                xattrs[name] = await files.client.get_xattr(original.inode, name, files.caller)
    return Metadata(
        mode=original.mode if policy.set_id else without_set_id(original.mode),
        uid=original.uid,
        gid=original.gid,
        atime_ns=original.atime_ns,
        mtime_ns=original.mtime_ns,
        xattrs=xattrs,
    )


async def apply_metadata(files: Files, inode: int, original: Metadata, policy: Policy) -> None:
    """Make an inode like the original. Raises EPERM if it is another user's."""
    caller, copy = files.caller, await files.attributes(inode)
    if not owns(copy, caller):
        raise os_failure(errno.EPERM)
    change = SetAttributes(inode, caller, mtime_ns=original.mtime_ns)
    if not policy.permissions:
        await _set_xattrs(files, inode, await _differing(files, copy, original))
        await files.perform(change)
        return
    uid = original.uid if caller.uid == 0 else copy.uid
    gid = original.gid if caller.uid == 0 or in_group(caller, original.gid) else copy.gid
    wanted = original.owned_by(uid, gid)
    if xattrs := await _differing(files, copy, wanted):
        # The owner comes first: the ACL must not apply to another group, and a change of the owner
        # takes capabilities away. The mode comes last, or it would give an inherited ACL effect.
        await files.perform(SetAttributes(inode, caller, uid=uid, gid=gid))
        await _set_xattrs(files, inode, xattrs)
    else:
        change = replace(change, uid=uid, gid=gid)
    mode = stat.S_IMODE(wanted.mode)
    if stat.S_ISDIR(copy.mode):
        if gid != original.gid:  # it goes on handing down the group of its new place
            mode |= copy.mode & stat.S_ISGID
        if caller.uid and mode & copy.mode & stat.S_ISGID and not in_group(caller, gid):
            change = replace(change, caller=ROOT)  # the user's own chmod would clear that bit
    is_link = stat.S_ISLNK(copy.mode)
    await files.perform(replace(change, mode=None if is_link else mode, atime_ns=wanted.atime_ns))


async def _differing(files: Files, copy: Attributes, wanted: Metadata) -> dict[bytes, bytes]:
    """Return the attributes to set. Most files have none, and take only one operation."""
    present = {acls.ACCESS: copy.acl}
    if acls.DEFAULT in wanted.xattrs:
        default = await attribute_of(files.client, copy.inode, acls.DEFAULT, ROOT)
        present[acls.DEFAULT] = default or b""
    return {name: value for name, value in wanted.xattrs.items() if value != present.get(name)}


async def _set_xattrs(files: Files, inode: int, xattrs: dict[bytes, bytes]) -> None:
    """ACLs come last, since they may make the copy read-only."""
    for name, value in xattrs.items():
        if name not in acls.NAMES:
            await give_attribute(files, inode, name, value)
    for name in acls.NAMES:
        if name in xattrs:
            await files.perform(SetXattr(inode, name, xattrs[name], 0, files.caller))


async def mode_of_duplicate(client: Client, original: Attributes, directory: int) -> int:
    """Return the mode with which to create a copy that does not keep the permissions.

    A group that may read also gets to write, where a default ACL takes the umask's place.
    """
    mode = original.mode & 0o777
    if original.acl:
        default = await attribute_of(client, directory, acls.DEFAULT, ROOT)
        if not may_keep_mask(original.acl, default or b""):
            mode = without_acl(mode, original.acl)
    return with_group_write(mode | stat.S_IRWXU if stat.S_ISDIR(original.mode) else mode)


async def own_key(client: Client, original: Attributes, directory: int, copy: Attributes) -> int:
    """Return the class that a copy needs to keep a key which the original's directory lacks.

    0: it needs none. A copy in a directory with a key gets that one.
    """
    if key_of(copy.storage_class) or not key_of(original.storage_class):
        return 0
    shard = shard_of(copy.inode)
    own = await protection_in(client, original, shard)
    inherited = await protection_in(client, await client.attributes(directory), shard)
    return own if key_of(own) != key_of(inherited) else 0


async def keep_own_key(
    client: Client, original: Attributes, directory: int, copy: Attributes
) -> None:
    """Give a copy the class of `own_key`."""
    if storage_class := await own_key(client, original, directory, copy):
        await set_class(client, copy.inode, storage_class, ROOT)
