"""Credentials, which open one volume or give one role. From level 11 on. Wire ids 1200 to 1219.

A `Credential` is what a machine may do. `common.Credentials` are the user of one operation.
"""

from __future__ import annotations

import enum

from dfs.messages.common import Credentials
from dfs.rpc.codec import Message


class Role(enum.StrEnum):
    """Which requests a credential may send (`dfs.messages.roles`)."""

    VOLUME = "volume"
    MONITOR = "monitor"
    OPERATOR = "operator"


class CredentialState(enum.StrEnum):
    ACTIVE = "active"
    SUSPENDED = "suspended"  # by a recovery, whose dump may be older than a revocation
    REVOKED = "revoked"


class Credential(Message, tag=1200):
    """The rights of a credential. They never change.

    `number` is random, and tells it from a revoked one of the same name. `volume` is the inode of
    the volume's directory, and 0 for other roles. With a `user`, all operations run as that user.
    """

    name: str
    number: int
    role: Role
    volume: int = 0
    read_only: bool = False
    root_squash: bool = False
    user: Credentials | None = None


class Verifier(Message, tag=1201):
    """What servers know of a credential's secret (`dfs.rpc.credential_proofs`)."""

    shared_key: bytes = b""
    public_key: bytes = b""


class RateLimits(Message, tag=1202):
    """Limits for all clients of a credential together; 0: none."""

    requests_per_s: int = 0
    bytes_per_s: int = 0


class CredentialRecord(Message, tag=1203):
    """A credential as the masters store it. `changed_ns`: when it got its state."""

    credential: Credential
    verifier: Verifier
    limits: RateLimits = RateLimits()
    state: CredentialState = CredentialState.ACTIVE
    changed_ns: int = 0

    @property
    def is_active(self) -> bool:
        return self.state is CredentialState.ACTIVE


class CreateCredential(Message, tag=1204):
    """A request, and a command of the log. Answers Done, also when it is repeated.

    EEXIST if another credential has the name, unless that one is revoked.
    """

    credential: Credential
    verifier: Verifier
    limits: RateLimits = RateLimits()
