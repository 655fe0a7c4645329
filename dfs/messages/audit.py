"""The audit trail. Wire ids 670 to 679. `master.state.activity.audit` has its queue."""

from dfs.net.rpc.codec import Message

NOBODY = -1  # as a uid: somebody who is not logged in
LINK_MARK = " link "  # in an address, before the id of the public link that a visitor has used
# In this order: a rewind's own change, and before the name of a synced device.
REWIND_MARK, DEVICE_MARK = " rewind", " device "
EVENTS_MAX = 1000  # in one request
QUEUE_MAX = 1_000_000  # records that wait in the masters' state


class AuditSettings(Message, tag=670):
    """What is recorded. Sent to the leader, it changes that, and is answered by `AuditStatus`.

    `folders` are inodes; without any, everything counts. `reads`: also downloads through gateways.
    """

    is_on: bool = False
    folders: tuple[int, ...] = ()
    reads: bool = False
    keep_days: int = 365


class Event(Message, tag=671):
    """What a gateway or a command reports. It concerns `inode`, or the `name` in it, or no file."""

    uid: int
    action: str
    address: str = ""
    inode: int = 0
    name: bytes = b""
    detail: str = ""


class RecordEvents(Message, tag=672):
    """Add events to the trail. Answers Done. A repeated request has the same random `id`."""

    id: bytes
    via: str
    events: tuple[Event, ...]


class GetAudit(Message, tag=673):
    """Answers `AuditStatus`. With `after`, that has the waiting records behind this number.

    `moves`: the leader begins to move all records into a file.
    """

    after: int | None = None
    moves: bool = False


class AuditStatus(Message, tag=674):
    """The state of this site's trail, whose id is `trail`; 0 if it was never on.

    Records up to `last` exist. Those up to `moved` are in files, of which the last has the SHA-256
    `digest`. Those up to `expired` were removed for their age. `lost` found the queue full, and are
    not yet noted as a gap. `lines` follow `moved` or `GetAudit.after`, whichever is later.
    """

    settings: AuditSettings
    trail: int = 0
    last: int = 0
    moved: int = 0
    digest: bytes = b""
    expired: int = 0
    lost: int = 0
    problem: str = ""  # why the leader cannot write a file
    lines: tuple[bytes, ...] = ()


class AuditMoved(Message, tag=675):
    """A command of the log: the records up to `last` are in files, or up to `expired` gone."""

    last: int = 0
    digest: bytes = b""
    expired: int = 0
