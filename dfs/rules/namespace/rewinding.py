"""The rules on which the leader and the client of a rewind have to agree. Pure."""

from dfs.messages.common import Credentials
from dfs.rules.namespace.permissions import EXECUTE, READ, Owned, may, owns

CAPABILITY, SAMBA_ACL = b"security.capability", b"security.NTACL"
_OF_DFS = b"trusted.dfs.", b"trusted.s3", b"trusted.web."


def may_chmod(file: Owned, caller: Credentials) -> bool:
    """A share does not pass on its maker's right to change permissions."""
    return caller.actor is None and owns(file, caller)


def can(file: Owned, caller: Credentials, want: int) -> bool:
    """Whether the caller has these permissions, or could get them by a chmod."""
    return may(file, caller, want) or may_chmod(file, caller)


def can_list(directory: Owned, caller: Credentials) -> bool:
    return can(directory, caller, READ | EXECUTE)


def is_peoples_xattr(name: bytes) -> bool:
    """Whoever may write a file rewinds these extended attributes."""
    return name.startswith(b"user.") and not name.startswith(b"user.dfs.")


def is_systems_xattr(name: bytes) -> bool:
    """Only root can set these, as Samba, SELinux and overlayfs do."""
    return name.startswith((b"security.", b"trusted.")) and not name.startswith(_OF_DFS)
