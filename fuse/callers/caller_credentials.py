"""The credentials of the program that has sent a request.

The kernel sends the user and group of a request, but not the supplementary groups. Those have to be
read from /proc. The kernel has checked permissions already (`default_permissions`), and the master
checks again where it must. So the groups are read only where they change the outcome, or when the
master has refused without them.

The groups of some callers cannot be known. This concerns programs outside of the pid namespace of
the mount's process (a mount in a container), and clients of the kernel's NFS server. The kernel
does know their groups, and has permitted the call. So such a caller counts as a member of those
groups that could have permitted it, and of no others. Where the kernel has not checked, the caller
counts as a member of no group. The price: a call that began before another mount took a permission
away may still succeed.
"""

import errno
import os
import stat
from collections.abc import Iterable
from contextlib import suppress

import pyfuse3

from dfs.errors import Code, Failure
from dfs.messages.common import Attributes, Credentials
from dfs.messages.operations import (
    Create,
    MakeDirectory,
    MakeLink,
    MakeNode,
    MakeSymlink,
    RemoveDirectory,
    RemoveXattr,
    Rename,
    SetXattr,
    Unlink,
)
from dfs.rules.namespace import acls
from dfs.rules.namespace.permissions import READ, WRITE
from fuse.backend import Backend, found_at
from fuse.callers.processes import groups_of
from fuse.kernel import is_at_least

Change = (
    Create
    | MakeNode
    | MakeDirectory
    | MakeSymlink
    | MakeLink
    | Unlink
    | RemoveDirectory
    | Rename
    | SetXattr
    | RemoveXattr
)
CHECKS_SETGID = (6, 0)  # Linux clears the setgid bit of new files by itself from this version on
FOR_EXECUTION = 0x20  # FMODE_EXEC among the flags of an open


def caller_of(ctx: pyfuse3.RequestContext) -> Credentials:
    """The caller without supplementary groups."""
    return Credentials(ctx.uid, ctx.gid)


def full_caller_of(ctx: pyfuse3.RequestContext) -> Credentials:
    """The caller with supplementary groups, if they can be known."""
    return _known(ctx) or caller_of(ctx)


async def permitted_caller_of(
    ctx: pyfuse3.RequestContext, backend: Backend, inode: int, *groups: int
) -> Credentials:
    """The caller with supplementary groups, after the kernel has permitted the call.

    If the groups cannot be known, the caller counts as a member of the inode's groups and of
    `groups`. Raises Failure.
    """
    return _known(ctx) or _member(ctx, [await backend.attributes(inode)], groups)


async def permitted_changer_of(
    ctx: pyfuse3.RequestContext, backend: Backend, change: Change
) -> Credentials:
    """The caller with supplementary groups, after the kernel has permitted this change.

    Raises Failure.
    """
    return _known(ctx) or _member(ctx, await _subjects_of(backend, change))


async def displacer_of(
    ctx: pyfuse3.RequestContext, backend: Backend, *names: tuple[int, bytes]
) -> Credentials:
    """The caller who takes these names from their files, with groups if one is another user's.

    It may be a step of a save, which keeps a file's shares only if the caller may write the file.
    """
    for name in names if ctx.uid else ():
        found = await found_at(backend, *name)
        if found and stat.S_ISREG(found.mode) and found.uid != ctx.uid:
            return full_caller_of(ctx)
    return caller_of(ctx)


def _known(ctx: pyfuse3.RequestContext) -> Credentials | None:
    """The caller with all groups; None if they cannot be known."""
    groups = groups_of(ctx.pid, ctx.uid, ctx.gid)
    return None if groups is None else Credentials(ctx.uid, ctx.gid, tuple(sorted(groups)))


def _member(
    ctx: pyfuse3.RequestContext, subjects: Iterable[Attributes], groups: Iterable[int] = ()
) -> Credentials:
    """The caller as a member of every group that the permissions of these inodes mention."""
    found = set(groups)
    for subject in subjects:
        found.add(subject.gid)
        found.update(entry.id for entry in acls.parse(subject.acl) if entry.tag == acls.GROUP)
    return Credentials(ctx.uid, ctx.gid, tuple(sorted(found)))


async def _subjects_of(backend: Backend, change: Change) -> list[Attributes]:
    """The inodes for which the caller needs a permission."""
    if isinstance(change, SetXattr | RemoveXattr):
        return [await backend.attributes(change.inode)]
    found = [await backend.attributes(change.parent)]
    if isinstance(change, Rename):
        found.append(await backend.attributes(change.new_parent))
        for place in ((change.parent, change.name), (change.new_parent, change.new_name)):
            with suppress(Failure):  # the new name need not exist
                found.append(await backend.lookup(*place))
    return found


def needs_groups(ctx: pyfuse3.RequestContext, mode: int | None, gid: int | None) -> bool:
    """Whether the groups change what the operation does, beyond permitting it.

    Only root may give a file to a group that the caller is not in. The setgid bit survives only for
    one of the caller's groups.
    """
    return ctx.uid != 0 and (gid is not None or bool((mode or 0) & stat.S_ISGID))


def kernel_checks_setgid() -> bool:
    """Whether the kernel itself checks the caller's groups when a new file is made setgid."""
    return is_at_least(CHECKS_SETGID)


def wanted_by(flags: int) -> int:
    """The permissions that opening a file with these flags needs, as for access(2)."""
    access = flags & os.O_ACCMODE
    reads, writes = access != os.O_WRONLY, access != os.O_RDONLY or bool(flags & os.O_TRUNC)
    return READ * reads | WRITE * writes


def is_refusal(failure: Failure) -> bool:
    """Whether the master has refused because the caller is not permitted."""
    return failure.code is Code.ERRNO and failure.errno in (errno.EACCES, errno.EPERM)


def groups_may_help(ctx: pyfuse3.RequestContext, caller: Credentials, failure: Failure) -> bool:
    """Whether the refusal may be due to missing supplementary groups."""
    return is_refusal(failure) and ctx.uid != 0 and not caller.groups


async def creator_of(
    ctx: pyfuse3.RequestContext, backend: Backend, parent: int, mode: int
) -> Credentials:
    """The caller who creates an inode with that mode, with groups if these matter."""
    if not needs_groups(ctx, mode, None):
        return caller_of(ctx)
    if mode & stat.S_IXGRP and kernel_checks_setgid():
        return await permitted_caller_of(ctx, backend, parent)
    return full_caller_of(ctx)


async def setter_of(
    ctx: pyfuse3.RequestContext, backend: Backend, inode: int, name: bytes
) -> Credentials:
    """The caller who sets an extended attribute. For an ACL the groups matter.

    The setgid bit survives a new ACL only if the file's group is one of the caller's, and the
    kernel leaves this check to us. If the groups are not known, a directory keeps the bit,
    since it gives nobody any rights there.
    """
    if name != acls.ACCESS or ctx.uid == 0:
        return caller_of(ctx)
    if stat.S_ISDIR((await backend.attributes(inode)).mode):
        return await permitted_caller_of(ctx, backend, inode)
    return full_caller_of(ctx)
