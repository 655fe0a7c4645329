"""A second site: what `dfs mirror` and the leader of its own cluster say. Wire ids 609 to 639.

`dfs.mirror` has the rules, and `dfs.mirror.protocol` the messages between the sites.
Masters store `Site` as it is encoded here.
"""

import enum

from dfs.messages.classes import StorageClass
from dfs.messages.common import Attributes
from dfs.messages.metadata import ChunkLocation
from dfs.net.rpc.codec import Message

MARK_GONE = "mark gone"  # as `detail`: the source has removed the mark, so begin another round
PRESENT = 0  # as a mark's token: the rows as they are now
NO_LINEAGE = -1  # of a mirror whose rows may have changed since they landed
LAG_ALERT_S = 1800.0
UNKNOWN_GRACE_MIN_S = 60.0  # of a mirror's chunkservers, whatever their configuration says

Row = tuple[bytes, bytes | None]  # position and value, see `dfs.rules.namespace.site_rows`


class Role(enum.IntEnum):
    NONE = 0
    SOURCE = 1
    MIRROR = 2


class Depth(enum.IntEnum):
    """How much of the data a comparison reads."""

    NONE = 0
    CHECKSUMS = 1
    DATA = 2


class Phase(enum.IntEnum):
    """The parts of a round, in order. A chunk's class and former file follow from the rows."""

    ROWS = 0
    EXTENTS = 1
    LIMITS = 2  # of quotas
    TRASH_DAYS = 3  # of directories. They are read whole, so no round stores this


class Mark(Message, tag=610):
    """One moment of a source. `token` is a random number that names it at both sites.

    It has a `name` if it is a snapshot that a person has taken. `is_last`: the source is demoted.
    """

    token: int
    taken_ns: int
    next_inode: int
    root_only: bool = False  # `dfs snapshot access`
    name: bytes = b""
    is_last: bool = False


class Cursor(Message, tag=611):
    """Where the next page of rows begins. `master.mirror.reading` explains `holder` and `after`."""

    phase: Phase = Phase.ROWS
    at: bytes = b""
    holder: int = 0
    after: bytes = b""


class Round(Message, tag=612):
    """The transfer of one mark. Without a `base`, the token of the landed mark, the sites compare.

    `asked_ns` is when the mirror asked for the mark, by its own clock. `cursor` is None once all is
    staged. `repairs`: the mark has landed before, and a verification has found differences.
    """

    number: int
    mark: Mark
    base: int
    asked_ns: int
    cursor: Cursor | None = Cursor()
    depth: Depth = Depth.CHECKSUMS
    repairs: bool = False
    lineage: int = 0  # of the mirror's masters when it began; the leader fills it in


class DueSnapshot(Message, tag=613):
    """A snapshot that the mirror takes before anything else lands. `token` identifies it.

    With `taken_ns` it is one of the source, which has that time.
    """

    name: bytes
    token: int
    taken_ns: int = 0


class Verification(Message, tag=614):
    """The comparison with the source. One runs at that `depth`, and has reached `at`.

    `differs`: it has found a difference, which a round has to repair. `ended_ns` and `repaired`
    (files and directories) are of the last one.
    """

    depth: Depth = Depth.NONE
    at: bytes = b""
    unreadable: int = 0  # chunks so far
    differs: bool = False
    ended_ns: int = 0
    repaired: int = 0


class Site(Message, tag=615):
    """All that a cluster's masters know of its role. Times are those of its own clocks."""

    role: Role = Role.NONE
    id: int = 0  # random
    promotions: int = 0  # rises with each forced one; a mirror has its source's
    # Of a source: token and snapshot number of the marks that its mirror may have.
    given: tuple[tuple[int, int], ...] = ()
    # For its dumps: a master, the newest snapshot number at its dump, and when the hold expires.
    holds: tuple[tuple[int, int, int], ...] = ()
    other: int = 0  # the id of its mirror; and of a mirror, that of its source
    # Of a mirror:
    landed: Mark | None = None
    lineage: int = 0  # of its round; the rows are those of `landed` only while the masters have it
    current_ns: int = 0  # it has all that the source had then
    is_demoted: bool = False  # `landed` is its own last mark, which it offers to the other site
    is_paused: bool = False
    keep_s: int = 0
    serve_for_s: int = 0
    epoch: int = 0  # rises when the source may be another one, whose handles mean other chunks
    rounds: int = 0  # the number of the newest one
    round: Round | None = None
    is_landing: bool = False
    due: DueSnapshot | None = None
    refusal: str = ""  # why the last round has not landed
    lost_chunks: int = 0
    verification: Verification = Verification()
    # Digests of the storage classes that it has copied from its source. None: it has never looked.
    copied_classes: tuple[int, ...] | None = None


class LinkReport(Message, tag=616):
    """What `dfs mirror run` tells its leader every few seconds. Answers `MirrorStatus`.

    `peer_role` is None while the other site does not answer. `pending_bytes` are known to be
    missing at a mirror, and `copied_bytes` have arrived in this round.
    """

    peer: str
    problem: str = ""
    peer_role: Role | None = None
    peer_lag_s: float = 0.0
    pending_bytes: int = 0
    copied_bytes: int = 0
    peer_problem: str = ""  # of a mirror there, like the following
    peer_is_paused: bool = False
    peer_has_copy: bool = True
    peer_lost_chunks: int = 0


class GetMirror(Message, tag=617):
    """Answers `MirrorStatus`. With `waits`, not before a complete round has landed, or a second."""

    waits: bool = False


class MirrorStatus(Message, tag=618):
    """`link` is the last report to this leader, `link_age_s` old; without one, the leader's age.

    `must_compare`: the rows may not be those of the landed mark.
    """

    site: Site
    now_ns: int
    must_compare: bool = False
    received: int = 0  # snapshots
    link: LinkReport | None = None
    link_age_s: float = 0.0
    # The tokens of the source's erasures that this site has repeated, with how much it has kept.
    erased: tuple[tuple[int, int], ...] = ()

    @property
    def lag_s(self) -> float:
        """For how long a mirror may have missed changes; 0 for other roles."""
        is_mirror = self.site.role == Role.MIRROR
        return max(0, self.now_ns - self.site.current_ns) / 1e9 if is_mirror else 0.0


# -- operators. All answer `MirrorStatus`, and raise CONFIG with the cause and the remedy.


class Follow(Message, tag=619):
    """Become a mirror, or change a mirror's settings; None leaves one as it is.

    Unless the cluster is empty it needs `set_aside`, a random number above 0 that stays the same if
    the request is repeated. All other sessions than `session` end.
    """

    session: int
    keep_s: int | None = None
    serve_for_s: int | None = None
    set_aside: int = 0


class Demote(Message, tag=620):
    """Make a source read-only, and offer its last state to the other site."""


class Promote(Message, tag=621):
    """Make a mirror writable. Without `force` the source's last mark must have landed."""

    force: bool = False


class PauseMirror(Message, tag=622):
    """Have a mirror stop or go on fetching."""

    is_paused: bool


class Verify(Message, tag=623):
    """Have a mirror compare itself with the source, from the beginning."""

    depth: Depth


class EndMirror(Message, tag=624):
    """Have a source forget its mirror, and remove its marks."""


class HoldMarks(Message, tag=609):
    """From a master that begins a dump after the snapshot `number`, or has finished it."""

    master: int
    number: int
    is_done: bool


# -- reading rows, at either site. Errors: ESTALE with MARK_GONE.


class NextMark(Message, tag=625):
    """The mirror has the mark `base` (0: none), and wants a later one. Answers `Offer`.

    The source removes all other marks. `compares`: it wants one even if nothing has changed.
    Raises CONFIG if this is no source, has another `mirror`, or does not know `base`.
    """

    mirror: int
    base: int
    compares: bool = False
    takes_snapshots: bool = True
    erased: tuple[tuple[int, int], ...] = ()  # as in `MirrorStatus`


class Offer(Message, tag=626):
    """A mark, and whether the source still has the base. Or none: `is_current`, or ask again."""

    mark: Mark | None = None
    has_base: bool = False
    is_current: bool = False
    source: int = 0  # its id
    promotions: int = 0


class ReadRows(Message, tag=627):
    """Answers `RowPage`: rows of a mark that differ from `base`, and then the limits of quotas.

    Without a base, all rows at positions from `cursor.at` on and below `end`, in order.
    """

    mark: int
    base: int
    cursor: Cursor
    end: bytes = b"\xff"
    with_access_times: bool = False


class RowPage(Message, tag=628):
    """A page may be empty. The last one has no cursor."""

    rows: tuple[Row, ...]
    cursor: Cursor | None


class LocateChunk(Message, tag=629):
    """Answers `ChunkMap`, with one chunk of a file as it is at that mark."""

    mark: int
    inode: int
    index: int


# -- the mirror. Errors: ESTALE if the round is over, BAD_MESSAGE for an impossible row, ENOSPC.


class BeginRound(Message, tag=630):
    """Give up the present round, and begin one with the next number. Answers `MirrorStatus`."""

    round: Round
    source: int
    promotions: int = 0


class DropRound(Message, tag=631):
    """Give up a round that cannot be finished. Answers Done."""

    round: int


class PlanExtent(Message, tag=632):
    """Which own chunks can serve for an extent of the source? Answers `ExtentPlan`."""

    round: int
    at: bytes
    value: bytes


class ExtentPlan(Message, tag=633):
    """`copy` is the handle of a chunk with the same bytes; 0 for none.

    `similar` is the chunk at that place in the file `inode`: the same file, or the one that had its
    name. `is_unchanged`: it is the same file, and the round does not change its row.
    """

    is_staged: bool = False
    copy: int = 0
    inode: int = 0
    similar: ChunkLocation | None = None
    is_unchanged: bool = False
    storage_class: int = 0  # of the file, once the round has landed


class NewChunk(Message, tag=634):
    """A preallocated chunk whose replicas are durable, as in `operations.ReplaceChunk`."""

    servers: tuple[int, ...]
    wanted: int
    has_replicas: bool
    bases: tuple[tuple[int, bytes], ...] = ()
    is_due: bool = False  # the source has packed it, so its age does not count
    key_class: int = 0


class StageRows(Message, tag=635):
    """Keep rows until the round lands. Answers Done. It is a command of the log, too.

    An extent comes by `StageExtent`, unless it is absent.
    """

    round: int
    rows: tuple[Row, ...]


class StageExtent(Message, tag=636):
    """Stage the source's extent with the mirror's chunk `handle`. Answers Done. A command, too.

    `is_lost`: the source cannot read it, so the new chunk has no data. Raises ENOENT if a chunk
    that it needs has gone meanwhile.
    """

    round: int
    at: bytes
    value: bytes
    handle: int
    new: NewChunk | None = None
    is_lost: bool = False


class NoteProgress(Message, tag=637):
    """All before the cursor is staged. Without one the round lands. Answers Done.

    `lost` chunks or small files are about to be staged as unreadable, so a snapshot is taken first.
    """

    round: int
    cursor: Cursor | None
    lost: int = 0


class NoteCurrent(Message, tag=638):
    """The source had only the `landed` mark at `asked_ns`. Answers Done.

    `snapshots`, if known, are the times of those that people have taken there.
    """

    landed: int
    asked_ns: int
    snapshots: tuple[int, ...] | None = None


class NoteVerified(Message, tag=639):
    """A verification has compared the positions from `start` to `end`. Answers Done."""

    start: bytes
    end: bytes
    differs: bool
    unreadable: int


class CopyClasses(Message, tag=760):
    """These are the source's storage classes: create those that the mirror lacks. Answers Done."""

    classes: tuple[StorageClass, ...]


# -- readers at a mirror


class PinVersion(Message, tag=761):
    """Make a nameless clone of a file, which no round changes. Answers `Pinned`. A command, too.

    The clone is freed like any orphan once nobody has it open. Errors: ENOENT, EFBIG.
    """

    session: int
    inode: int


class Pinned(Message, tag=762):
    """The inode number of the clone, and the attributes that the file had."""

    clone: int
    attributes: Attributes
