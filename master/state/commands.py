"""The commands of the replicated log. Wire ids 211 to 217, 220 to 249, 300 to 309, 410 to 419.

Those of level 15 have 1790 to 1799.

The leader decides everything that is not a function of the state (ids, times, placement) and writes
it into the command; applying one is then the same on every master (C7). One log entry, a
`CommandBatch`, carries many commands. Answers: `Submitted` for `ApplyOperations`, `Done` for the
others, or `Refused`.

The commands that change the membership of the masters are in `master.raft`.
"""

from dfs.messages.common import Credentials
from dfs.messages.credentials import Credential
from dfs.messages.metadata import Numbered
from dfs.messages.snapshots import SetAccess, SetSchedule
from dfs.net.rpc.codec import Message


class CommandBatch(Message, tag=220):
    """One log entry: encoded commands, and the time at which the leader proposed them.

    The state machine makes the time monotonic, so a leader with a slow clock does no harm.
    """

    now_ns: int  # since 1970 UTC
    commands: tuple[bytes, ...]


class ApplyOperations(Message, tag=221):
    """Operations of a session, each applied exactly once (C3). `metadata.Submit` asks for this.

    `least_replicas`: how many replicas a DropReplicas must leave. Answers Submitted, or Refused
    with NO_SESSION.
    """

    session: int
    answered_below: int
    operations: tuple[Numbered, ...]
    least_replicas: int = 1


class BeginSession(Message, tag=222):
    """`session` is a random number of 63 bits. Refused (UNAVAILABLE) when it is in use."""

    session: int
    client: str
    credential: Credential | None = None  # from level 11 on


class EndSession(Message, tag=223):
    """Remove a session and its stored answers. An unknown session is no error."""

    session: int


class NoteSilence(Message, tag=231):
    """The session has lost its leases (`silent`), or may get leases again. Answers Done."""

    session: int
    silent: bool


class TakeNumbers(Message, tag=232):
    """Reserve `count` inode numbers, or with `handles` chunk handles. Nobody else gets them.

    Answers NumbersTaken.
    """

    count: int
    handles: bool = False


class NumbersTaken(Message, tag=233):
    """The reserved numbers begin at `first`."""

    first: int


class ReapOrphans(Message, tag=224):
    """Free those of these inodes that are orphans. Others are left alone.

    One command drops at most `max_chunks` chunks and records their replicas for deletion. An inode
    with more chunks stays an orphan, and the next command goes on with it.
    """

    inodes: tuple[int, ...]
    max_chunks: int


class SetServer(Message, tag=225):
    """Add a chunkserver to the registry, or change its address, zone or machine."""

    server: int
    address: str
    zone: str
    machine: str = ""  # from level 6 on


class NoteAccesses(Message, tag=234):
    """Access times, as in `metadata.ReportAccess`: inode, atime, and its ctime when it was read."""

    accesses: tuple[int, ...]


class ForgetDeletions(Message, tag=226):
    """The server has deleted its replicas of these chunks."""

    server: int
    handles: tuple[int, ...]


class ReplicaChange(Message, tag=227):
    """The next replica set of one chunk, in chain order.

    The first server is the source of the resync.

    `lost`: no replica had all acknowledged data (see `ChunkLocation.losses`).
    """

    handle: int
    version: int  # the change applies only while the chunk has exactly this version
    servers: tuple[int, ...]
    lost: bool = False


class ChangeReplicas(Message, tag=228):
    """Give chunks new replica sets, or a new order of the same servers. Each chunk's version rises.

    Replicas on servers that leave a set are recorded for deletion. For servers that join, such a
    record is removed. Changes that no longer apply are skipped. Answers Done.
    """

    changes: tuple[ReplicaChange, ...]


class RaiseCopies(Message, tag=238):
    """Raise the number of copies that these chunks should have. Repair makes the copies.

    Answers Done; Refused (BAD_MESSAGE) for an impossible number.
    """

    copies: int
    handles: tuple[int, ...]


class NoteEpochs(Message, tag=239):
    """Data directories of a server, named by their identities, have reached these epochs.

    A recorded epoch never falls. Refused (BAD_MESSAGE) when the server is not in the registry.
    """

    server: int
    epochs: tuple[tuple[str, int], ...]


class SetMode(Message, tag=229):
    """Record the mode that an operator has set for a server, or for its disk with that path.

    IN_SERVICE removes the record. Refused (BAD_MESSAGE) when the server is not in the registry.
    """

    server: int
    disk: str
    mode: int  # a `messages.cluster.ServerMode`
    until_ns: int  # 0: without end


class StrikeServer(Message, tag=230):
    """Remove a server from the registry, with its modes and its pending deletions.

    Refused (BAD_MESSAGE) while a chunk's replica set contains it. An unknown server is no error.
    """

    server: int


class Adoption(Message, tag=235):
    """A replica whose version the chunk map does not know.

    `joins`: the map has that version already, from another replica, and this replica belongs to the
    same set.
    """

    handle: int
    version: int
    server: int
    joins: bool = False


class AdoptReplicas(Message, tag=236):
    """During a recovery: raise chunks to these versions, with the servers that hold them.

    Adoptions that do not apply (any more) are skipped. Answers Done. See `master.state.recovery`.

    `taken` (from level 4 on): handles of overlays, each with a bitmap of blocks that its replicas
    have, and that it stops borrowing.
    """

    adoptions: tuple[Adoption, ...]
    taken: tuple[tuple[int, bytes], ...] = ()


class EndRecovery(Message, tag=237):
    """End the recovery: from now on the chunk map is authoritative again. Answers Done."""


# -- repairs of `dfs fsck --repair` (see `master.state.repair`)


class RecordChange(Message, tag=240):
    """One record of one table, before and after the change. Empty means no record."""

    table: str
    key: bytes
    before: bytes
    after: bytes


class AdjustInode(Message, tag=242):
    """Correct the counts of an inode by adding these differences, which may be negative.

    The error of a count stays the same when other operations change the count. So the command may
    be applied to a state that has changed since the check. `parent` is set unless it is 0. An inode
    that gets links is no orphan any more. Answers Done; Refused (ENOENT) when the inode is gone.
    """

    inode: int
    nlink: int = 0
    entries: int = 0
    next_cookie: int = 0
    extents: int = 0
    blocks: int = 0
    size_bytes: int = 0
    xattr_names_bytes: int = 0
    xattr_values_bytes: int = 0
    parent: int = 0


class MendRecords(Message, tag=241):
    """Change these records, but only if every one of them still has the value in `before`.

    The corrections in `adjust` are applied together with them. Answers Done, or Refused
    (STALE_VERSION) when one of the records has changed.
    """

    changes: tuple[RecordChange, ...]
    adjust: tuple[AdjustInode, ...] = ()


class AttachInode(Message, tag=243):
    """Give an inode without a name one in /lost+found, which is created if it is missing.

    `nlink` is the excess of its link count before. Answers Done; Refused when the inode is gone.
    """

    inode: int
    nlink: int


class AdjustCounts(Message, tag=244):
    """Correct the state's counters by these differences. Raise the next numbers to at least these.

    `set_changes` are the differences for the counts of `replica_sets` (keys of that table). Answers
    Done.
    """

    inodes: int = 0
    chunks: int = 0
    sessions: int = 0
    next_inode: int = 0
    next_handle: int = 0
    replica_sets: tuple[bytes, ...] = ()
    set_changes: tuple[int, ...] = ()
    contents_bytes: int = 0


class RaiseLevel(Message, tag=211):
    """Raise the state to that level (`dfs.rules.levels`). Answers Done.

    The command has a log entry of its own. Masters that know no levels cannot read that entry
    (`formats.RAISE`). `is_new`: the cluster was not upgraded, but began with this release.
    `founding`: with level 10, the id that `master.state.founding` describes.
    """

    level: int
    is_new: bool = False
    founding: int = 0


class CloseEnd(Message, tag=212):
    """Commit the deferred size that a dead client has stored in a chunk. Answers Done.

    Applies only if the file has a deferred size under `note` (`master.state.files.deferred_sizes`).
    `end_bytes` and `blocks` are those of the chunk `index`; -1: nothing was stored under this note.
    """

    inode: int
    note: int
    index: int = 0
    end_bytes: int = -1
    blocks: int = 0


class RestoreName(Message, tag=213):
    """Bring a lost name back (`master.state.trash.restoring`). Answers Attributes, or Refused.

    The fields are those of `messages.trash.BringBack`. `directory_ns`: the mtime that the directory
    gets; 0: now. `since_ns`: when the removal of the tree began that a directory was a part of.
    `covers_ns`: a repeated restore shall pass over the name's other records from then on.
    """

    directory: int
    name: bytes
    id: int
    to_directory: int
    to_name: bytes
    caller: Credentials
    replaces: bool = False
    directory_ns: int = 0
    keep: int = 0
    since_ns: int = 0
    covers_ns: int = 0
    in_place: bool = False
    leaves_version: bool = False  # from level 11 on: `master.state.trash.restored_versions`


class WakeKept(Message, tag=336):
    """Make a kept inode an ordinary orphan, which clients can open. Answers Done.

    The reaper keeps it again once nobody has it open.
    """

    inode: int


class ForgetLost(Message, tag=214):
    """Purge these records of lost names (`master.state.trash`). Answers Done.

    Unless `wholly` is set, a directory that has lost names itself stays until these end. From level
    3 on every record stays then that has not ended, by itself and with the tree that it is part of.
    Notes of `master.state.trash.name_ages` that are due go, too.
    """

    records: tuple[bytes, ...]
    wholly: bool = False
    now_ns: int = 0  # the time that counts, if the leader doubts that of the state


class EvictLost(Message, tag=410):
    """Purge records before their end, from level 3 on. Answers Done.

    Each leaves a note; with `in_sum` all of a directory leave one. `reason` is an `Eviction`.
    """

    records: tuple[bytes, ...]
    reason: int
    in_sum: bool


class KeepLost(Message, tag=215):
    """Keep what a directory loses for so many days; -1: as the directory above. Answers Done."""

    directory: int
    days: int


class SetFeed(Message, tag=216):
    """Turn the feed of changes on or off (`master.state.activity.feed`). Answers Done."""

    on: bool


class PruneFeed(Message, tag=217):
    """Drop these entries of what is gone, and `limit` that nobody can read. Answers Done."""

    gone: tuple[bytes, ...]
    limit: int = 0


class IndexNames(Message, tag=332):
    """Begin the index of names, or add up to `limit` names that it lacks. Answers Done."""

    limit: int


class OddNamesFlagged(Message, tag=1725):
    """End the work of `master.state.files.odd_names`, from level 22 on. Answers Done."""


class TakeSnapshot(Message, tag=300):
    """Keep the rows as they are now, in a hidden snapshot. Answers `Snapshot`.

    `every_s` names its schedule, and `token` the request for it; 0 for none. `lineage` is that of
    the masters, which is part of the feed's name. From level 7 on, one without a name is for a mark
    and stays hidden, and one that a mirror has received has the source's time, `taken_ns`.
    From level 15 on it may have an `occasion`, and the `volume` whose credential has asked for it.
    From level 19 on, one before a rewind belongs to the uid `person`.
    """

    name: bytes
    every_s: int
    token: int
    lineage: int = 0
    taken_ns: int = 0
    occasion: str = ""
    volume: int = 0
    person: int = 0


class ProtectSnapshot(Message, tag=1790):
    """A rewind to that snapshot begins (`snapshots.occasions`). Answers Done, or ENOENT."""

    number: int
    volume: int


class SkipSnapshot(Message, tag=1791):
    """That schedule needs no snapshot until its next time. Answers Done."""

    every_s: int


class ShowSnapshot(Message, tag=301):
    """The snapshot's data is durable, so clients may see it. Answers Done.

    From level 7 on, `name` makes an ordinary snapshot of a mark.
    """

    number: int
    name: bytes = b""


class DropSnapshot(Message, tag=302):
    """Remove a snapshot, if it exists. `SweepPast` frees what it had. Answers Done.

    `reason`: an `Eviction`, if it goes before its time.
    """

    number: int
    reason: int = 0


class SweepPast(Message, tag=303):
    """Deal with up to `limit` records of a removed snapshot (`snapshots.past`). Answers Done."""

    limit: int


Command = (
    ApplyOperations
    | BeginSession
    | EndSession
    | NoteSilence
    | TakeNumbers
    | ReapOrphans
    | SetServer
    | NoteEpochs
    | NoteAccesses
    | ForgetDeletions
    | ChangeReplicas
    | RaiseCopies
    | SetMode
    | StrikeServer
    | AdoptReplicas
    | EndRecovery
    | MendRecords
    | AdjustInode
    | AttachInode
    | AdjustCounts
    | RaiseLevel
    | CloseEnd
    | RestoreName
    | WakeKept
    | ForgetLost
    | EvictLost
    | KeepLost
    | IndexNames
    | OddNamesFlagged
    | SetFeed
    | PruneFeed
    | TakeSnapshot
    | ShowSnapshot
    | DropSnapshot
    | SweepPast
    | SetSchedule
    | SetAccess
)
