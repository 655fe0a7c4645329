"""What a volume's credential allows, as pure functions for clients and masters.

A client maps each caller before it answers a change, and the masters only verify the result. Both
use these functions, so the masters never refuse what an unmodified client has answered.
"""

import errno
import stat

from dfs.errors import INSUFFICIENT, Code, Failure
from dfs.layout import ROOT_INODE
from dfs.messages.common import Attributes, Credentials
from dfs.messages.credentials import Credential
from dfs.messages.operations import (
    ChargeDirectory,
    InheritQuota,
    MakeJunction,
    Operation,
    RemoveJunction,
    RemoveXattr,
    SetBirthTimes,
    SetClass,
    SetQuota,
    SetXattr,
)
from dfs.rules.namespace import acls, flags
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE, Owned, may
from dfs.rules.namespace.records import Inode
from dfs.rules.namespace.refusals import refusal

NOBODY = 65534
S3_RECORD = b"trusted.s3"
# Gateways and the CSI driver act on these extended attributes with the cluster key.
SERVICE_XATTRS = (S3_RECORD, b"trusted.web.", b"trusted.dfs.")
_SET_GID_PROGRAM = stat.S_ISGID | stat.S_IXGRP


def limits_users(credential: Credential) -> bool:
    """Whether the credential cannot act as root."""
    return credential.root_squash or credential.user is not None


def mapped(credential: Credential, caller: Credentials) -> Credentials:
    """Return the user as whom the caller acts. Mapping the result again changes nothing."""
    if credential.user is not None:
        return credential.user
    if credential.root_squash and (not caller.uid or not caller.gid or 0 in caller.groups):
        groups = tuple(group for group in caller.groups if group)
        return Credentials(caller.uid or NOBODY, caller.gid or NOBODY, groups)
    if caller.actor is None and caller.origin is None:
        return caller
    return Credentials(caller.uid, caller.gid, caller.groups)


def can_be_owner(credential: Credential, subject: Owned) -> bool:
    """Whether the credential can act as the inode's owner, who could give itself any permission."""
    if credential.user is not None:
        return credential.user.uid in (0, subject.uid)
    return subject.uid != 0 or not credential.root_squash


def permits(credential: Credential, subject: Owned, want: int) -> bool:
    """Whether any user of the credential has the permission. Owners always have it, as in NFS."""
    if can_be_owner(credential, subject):
        return True
    if credential.user is not None:
        return may(subject, credential.user, want)
    others = [Credentials(NOBODY, NOBODY), Credentials(NOBODY, subject.gid or NOBODY)]
    named = (entry.id for entry in acls.parse(subject.acl) if entry.id)
    others += [Credentials(number, number) for number in named]
    return any(may(subject, other, want) for other in others)


def may_read_data(credential: Credential, file: Owned) -> bool:
    """A client also has to read a file to execute it, or to change a part of it."""
    return any(permits(credential, file, want) for want in (READ, WRITE, EXECUTE))


def may_write(credential: Credential, inode: Inode | Attributes) -> bool:
    """Whether a session of the credential may own the inode, and so change its data.

    Only owners write to set-id programs: a modified client could keep the bits.
    """
    if credential.read_only:
        return False
    if not limits_users(credential):
        return True
    if inode.flags & flags.IMMUTABLE:
        return False
    has_set_id = inode.mode & stat.S_ISUID or inode.mode & _SET_GID_PROGRAM == _SET_GID_PROGRAM
    if has_set_id and stat.S_ISREG(inode.mode):
        return can_be_owner(credential, inode)
    return permits(credential, inode, WRITE)


def check_writable(credential: Credential) -> None:
    if credential.read_only:
        text = f"the credential {credential.name!r} is read-only"
        raise Failure(Code.ERRNO, text, errno=errno.EROFS, detail=INSUFFICIENT)


def check_operation(credential: Credential, operation: Operation) -> None:
    """Raise EROFS or EPERM for an operation that the credential allows on no inode."""
    check_writable(credential)
    chooses_class = isinstance(operation, SetClass) and not operation.like
    if chooses_class or isinstance(operation, (SetQuota, InheritQuota, ChargeDirectory)):
        raise insufficient(credential, "change quotas or storage classes")
    if isinstance(operation, SetBirthTimes):
        raise insufficient(credential, "change birth times")
    if isinstance(operation, (MakeJunction, RemoveJunction)):
        raise insufficient(credential, "attach or detach volumes")
    if isinstance(operation, (SetXattr, RemoveXattr)) and operation.name.startswith(SERVICE_XATTRS):
        raise insufficient(credential, "change the extended attributes of gateways")
    if isinstance(operation, SetXattr) and b"\0" in operation.name:
        raise refusal(errno.EINVAL, f"attribute {operation.name!r}")


def insufficient(credential: Credential, action: str) -> Failure:
    text = f"the credential {credential.name!r} may not {action}: that needs the cluster key"
    return Failure(Code.ERRNO, text, errno=errno.EPERM, detail=INSUFFICIENT)


def check_volume_place(directory: int) -> None:
    if directory == ROOT_INODE:
        text = "/ cannot be a volume, since it has the gateways' secrets: choose a directory in it"
        raise Failure(Code.CONFIG, text)
