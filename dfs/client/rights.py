"""Applies the limits of a client's credential before the client answers or sends a change.

The masters end a session whose answered change breaks them (`master.access.changes`). A client
with the cluster key has no such object.
"""

import errno

from msgspec.structs import replace

from dfs.errors import INSUFFICIENT, Code, Failure
from dfs.messages.common import Attributes, Credentials
from dfs.messages.credentials import Credential
from dfs.messages.operations import Operation
from dfs.net.rpc.codec import Message
from dfs.rules.namespace import flags, rights
from dfs.rules.namespace.records import Inode
from dfs.rules.namespace.refusals import refusal


class ClientRights:
    def __init__(self, credential: Credential) -> None:
        self.credential = credential
        self.limits_users = rights.limits_users(credential)
        # Commands and the library take some steps as root on behalf of their user.
        self._stand_in: Credentials | None = None

    def act_for(self, caller: Credentials) -> Credentials:
        """Have this client work for one user. Returns as whom that user acts."""
        acting = rights.mapped(self.credential, caller)
        if self.limits_users:
            self._stand_in = acting
        return acting

    def mapped[M: Message](self, message: M) -> M:
        """Return the message with the caller as whom the credential acts."""
        caller: Credentials | None = getattr(message, "caller", None)
        if caller is None:
            return message
        if caller.uid == 0 and self._stand_in is not None:
            return replace(message, caller=self._stand_in)
        acting = rights.mapped(self.credential, caller)
        return message if acting == caller else replace(message, caller=acting)

    def checked[Change: Operation](self, operation: Change) -> Change:
        """Return the mapped operation. Raises EROFS and EPERM."""
        rights.check_operation(self.credential, operation)
        return self.mapped(operation)

    def check_write(self, number: int, file: Inode | Attributes) -> None:
        """Raise the reason why the leader gives this client no ownership of the file, if any."""
        rights.check_writable(self.credential)
        if not rights.may_write(self.credential, file):
            flags.check(file, flags.IMMUTABLE, f"inode {number}")
            raise refusal(errno.EACCES, f"write to inode {number}")

    def volume_removed(self) -> Failure:
        """Return the error for any path after the volume's directory was removed."""
        text = f"the credential {self.credential.name!r} opens a volume that was removed"
        text += ": ask the cluster's administrator to restore it from the trash"
        return Failure(Code.ERRNO, text, errno=errno.ENOENT, detail=INSUFFICIENT)
