"""Credentials, which open one volume or give one role.

Wire ids 1200 to 1218, 1300 and 1302.

A `Credential` is what a machine may do. `common.Credentials` are the user of one operation.
"""

import enum

from dfs.messages.common import Credentials
from dfs.net.rpc.codec import Message

ADMISSION_S = 6.0  # for how long a chunkserver relies on an answer to `GetAdmissions`
DRAIN_NS = 10 * 10**9  # see `CredentialRecord.is_draining`
ALLOCATED_PER_BYTE = 64  # so many bytes of fallocate count as one against a limit
REQUESTS_PER_S_MIN = 10
BYTES_PER_S_MIN = 1 << 20  # with less, a client could not send its last packet for a snapshot

# For each volume that has credentials: its inode and its `Volume.retained_max`.
RetainedLimits = tuple[tuple[int, int | None], ...]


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
    """What servers know of a credential's secret (`dfs.net.rpc.credential_proofs`)."""

    shared_key: bytes = b""
    public_key: bytes = b""


class RateLimits(Message, tag=1202):
    """Limits for all clients of a credential together. A rate of 0 is no limit."""

    requests_per_s: int = 0
    bytes_per_s: int = 0
    connections: int = 256  # to each server


class CredentialRecord(Message, tag=1203):
    """A credential as the masters store it. `changed_ns`: when it got its state."""

    credential: Credential
    verifier: Verifier
    limits: RateLimits = RateLimits()
    state: CredentialState = CredentialState.ACTIVE
    changed_ns: int = 0
    limited_ns: int = 0  # when its limits were last replaced

    def is_draining(self, now_ns: int) -> bool:
        """Whether the rates are too new to be enforced.

        Clients first send what they have buffered. At a much lower rate that could take so long
        that a recall would end their sessions.
        """
        return self.limited_ns > 0 and 0 <= now_ns - self.limited_ns < DRAIN_NS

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


class RevokeCredential(Message, tag=1205):
    """A request, and a command of the log. The leader answers Done once no server accepts it."""

    name: str


class ResumeCredential(Message, tag=1206):
    """A request, and a command of the log: make a suspended credential active. Answers Done."""

    name: str


class LimitCredential(Message, tag=1207):
    """A request, and a command of the log: replace the limits. Answers Done."""

    name: str
    limits: RateLimits


class ListCredentials(Message, tag=1208):
    """Answers `CredentialList`."""


class CredentialList(Message, tag=1209):
    """All credentials, and the number of sessions by name."""

    records: tuple[CredentialRecord, ...]
    sessions: dict[str, int]
    retained: RetainedLimits = ()  # of their volumes, and of other ready ones
    has_all_volumes: bool = False  # `retained` lacks none that is ready


class GetAdmissions(Message, tag=1210):
    """A chunkserver asks for credentials, and reports their bytes since it last did so."""

    server: int
    used_bytes: dict[str, int]


class Admitted(Message, tag=1211):
    """`bytes_per_s` is this server's share of the limit; 0: there is none."""

    record: CredentialRecord
    bytes_per_s: int


class Admissions(Message, tag=1212):
    """The credentials that exist, in any state. Chunks below `frontier` are frozen."""

    admitted: tuple[Admitted, ...]
    founding: int
    frontier: int
    now_ns: int


class CopyCredentials(Message, tag=1213):
    """To a mirror's leader: all volume credentials of the source. Answers Done."""

    records: tuple[CredentialRecord, ...]
    retained: RetainedLimits = ()
    has_all_volumes: bool = False  # as in `CredentialList`


class FollowCredential(Message, tag=1214):
    """A command of a mirror's log: store a record of the source."""

    record: CredentialRecord


class EndWrites(Message, tag=1300):
    """To a chunkserver: refuse the write tokens that these chunks have got until now.

    Answers Done.
    """

    handles: tuple[int, ...]
    now_ns: int


class FollowRetained(Message, tag=1302):
    """A command of a mirror's log: limit a volume's history as at the source."""

    volume: int
    retained_max: int | None
