"""Erasure. Wire ids 1430 to 1459, 1560 and 1561.

All requests but `FindErased` need the cluster key. A request concerns one cluster. Reports of
several can be merged: their counts add up, and a place has the highest of its states.
"""

import enum
import re

from msgspec import field

from dfs.errors import Code, Failure, quoted
from dfs.layout import NAME_MAX_BYTES
from dfs.net.rpc.codec import Message
from dfs.rules.namespace import snapshot_inodes
from dfs.rules.namespace.paths import HIDDEN

PATHS_MAX, PATH_MAX_BYTES = 100, 4096
FOUND_MAX = 1000  # inodes in one `FindErased`
LISTED_MAX = 100  # paths in one list of a plan or a report
_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")


class Outcome(enum.IntEnum):
    """What has become of the data in one place."""

    ERASED = 0
    OUT_OF_REACH = 1
    KEPT = 2
    PENDING = 3


class Place(enum.StrEnum):
    """Where names or contents are stored, in the order of a report."""

    FILES = "files"
    GATEWAYS = "gateways"
    SNAPSHOTS = "snapshots"
    OPEN_FILES = "open-files"
    OTHER_FILES = "other-files"
    FEED = "feed"
    PACKS = "packs"
    CHUNKSERVERS = "chunkservers"
    SEARCH = "search"
    CACHES = "caches"
    MASTERS = "masters"
    MIRROR = "mirror"
    AUDIT = "audit"
    UNTRACEABLE = "untraceable"
    OUTSIDE = "outside"


class Reason(enum.IntEnum):
    """Why a file is kept."""

    ELSEWHERE = 1  # it was at the path, and its last name is another one
    SHARES_DATA = 2
    VERSION = 3  # it may be an earlier version or a backup
    DIRECTORY = 4  # an erased directory, in which snapshots have a kept file
    OWNED = 5  # by the erased person
    STAYED = 6  # it was locked, moved or written while the erasure ran


class Person(Message, tag=1430):
    """An account to erase, with the names under which others have seen it."""

    uid: int
    names: tuple[str, ...] = ()


class Asked(enum.IntEnum):
    """What a `Reference` asks."""

    FILE = 0  # is this file erased?
    NAME = 1  # is this an erased name, while `inode` has none?
    OBJECT = 2  # is the S3 key `name` erased, in the bucket whose directory is `folder`?


class Reference(Message, tag=1560):
    """What a gateway's record in shard 0 says about a file that may be in another shard."""

    asked: Asked
    inode: int = 0
    identity: int = 0
    folder: int = 0
    name: bytes = b""


class Elsewhere(Message, tag=1561):
    """What other shards have found for the same erasure.

    `staged` are WebDAV's backups of erased files, each as its directory and its inode.
    """

    erased: tuple[Reference, ...] = ()
    staged: tuple[tuple[int, int], ...] = ()


class PlanErasure(Message, tag=1431):
    """Find what an erasure would take, and change nothing. Answers `ErasurePlan`.

    With the `id` of an earlier erasure, here or at a mirror's source, it includes what that took.
    With `elsewhere`, shard 0 lists its references behind `after`. Other shards judge `references`.
    """

    paths: tuple[bytes, ...]
    id: str = ""
    person: Person | None = None
    elsewhere: Elsewhere | None = None
    references: tuple[Reference, ...] = ()
    after: Reference | None = None


class KeptFile(Message, tag=1432):
    """`path` is empty if the inode has none any more. `is_present`: it is not only in history."""

    inode: int
    reason: Reason
    path: bytes = b""
    is_present: bool = False


class Amount(Message, tag=1433):
    """What is selected. Each version of a file counts."""

    files: int = 0
    directories: int = 0
    size_bytes: int = 0

    def __add__(self, other: Amount) -> Amount:
        size_bytes = min(self.size_bytes + other.size_bytes, 2**63 - 1)
        return Amount(self.files + other.files, self.directories + other.directories, size_bytes)


class ErasurePlan(Message, tag=1434):
    """`refusal` says why it cannot begin. `owners` has the number of inodes by uid.

    `records` are those of gateways that go or change. The lists have up to `LISTED_MAX` entries.
    """

    amount: Amount
    present_names: int = 0
    trash_names: int = 0
    snapshots: int = 0
    records: int = 0
    owners: dict[int, int] = field(default_factory=dict)
    earlier_paths: tuple[bytes, ...] = ()
    earlier_count: int = 0
    kept: tuple[KeptFile, ...] = ()
    kept_count: int = 0
    is_repeated: bool = False
    refusal: str = ""
    missing: tuple[bytes, ...] = ()  # the paths that nothing has or had
    source_digest: bytes = b""  # of what the other site has erased under this id
    references: tuple[Reference, ...] = ()  # a page of shard 0's, or those given that are erased
    staged: tuple[tuple[int, int], ...] = ()  # as in `Elsewhere`
    cached_until_ns: int = 0  # for so long an edge cache may serve some of it


class BeginErasure(Message, tag=1435):
    """Erase for good. Answers Done once that is recorded. Raises CONFIG, and EPERM for a refusal.

    `token` is a random number above 0 that stays the same if the request is sent again. `is_urgent`
    has the cleaning begin at once. `uid` and `via` are for the audit trail.
    """

    plan: PlanErasure
    token: int
    is_urgent: bool = False
    uid: int = 0
    via: str = ""
    source_digest: bytes = b""  # that of the plan which the operator has confirmed


class GetErasure(Message, tag=1436):
    """Answers `ErasureReport`. `with_files` lists kept files, which may take long.

    `hurries` makes the erasure urgent. Raises CONFIG for an unknown id.
    """

    id: str
    with_files: bool = False
    hurries: bool = False


class PlaceReport(Message, tag=1437):
    place: Place
    outcome: Outcome
    text: str = ""


class ErasureReport(Message, tag=1438):
    """`cleaning_ns` is when the cleaning is due, if the erasure waits for nothing else."""

    id: str
    begun_ns: int
    amount: Amount
    places: tuple[PlaceReport, ...]
    kept: tuple[KeptFile, ...] = ()
    kept_count: int = 0
    cleaning_ns: int = 0
    cached_until_ns: int = 0  # as in `ErasurePlan`

    @property
    def is_pending(self) -> bool:
        return any(one.outcome == Outcome.PENDING for one in self.places)

    @property
    def is_complete(self) -> bool:
        """Whether nothing is left within reach, apart from the audit trail."""
        others = (one for one in self.places if one.place != Place.AUDIT)
        return all(one.outcome < Outcome.KEPT for one in others)


class ListErasures(Message, tag=1439):
    """Answers `Erasures`: the next ones by id. An empty answer is the last."""

    after: str = ""


class Erasures(Message, tag=1440):
    reports: tuple[ErasureReport, ...]


class FindErased(Message, tag=1446):
    """Which of these inodes has an erasure taken? Answers `Erased`. From level 22 on."""

    inodes: tuple[int, ...]


class Erased(Message, tag=1447):
    """`mark` changes whenever the answer about some inode may have changed."""

    inodes: tuple[int, ...]
    mark: int


class ErasureStatus(Message, tag=1441):
    """The unfinished erasures. `problem` is what the oldest of the `late` ones waits for."""

    pending: int = 0
    late: int = 0
    oldest_s: float = 0.0
    problem: str = ""


# -- from the leader to other servers


class CleanMaster(Message, tag=1442):
    """To any master: take dead data out of your files. Answers `MasterCleaning` at once."""

    cleaning: int


class MasterCleaning(Message, tag=1443):
    """`step` is what the master does or waits for; "" when it is done.

    `needs_entries`: its log can be trimmed only once it has grown. `left` are files that it spares.
    """

    step: str
    needs_entries: bool = False
    left: tuple[str, ...] = ()


class CleanQuarantine(Message, tag=1444):
    """To a chunkserver: delete the quarantined files of these chunks. Answers `Remains`."""

    handles: tuple[int, ...] = ()


class Remains(Message, tag=1445):
    """The chunks in quarantine, and the lowest replicas that the leader has called unknown."""

    quarantined: tuple[int, ...]
    unknown: tuple[int, ...]


def check_id(id: str) -> None:
    """Raise Failure CONFIG unless an erasure can have this id."""
    if not _ID.fullmatch(id):
        text = "an id has up to 64 letters, digits, dots, dashes and underscores"
        raise Failure(Code.CONFIG, f"{id[:80]!r} cannot name an erasure: {text}, such as case-17")


def names_in(path: bytes) -> list[bytes]:
    """Return the components of a path. Raises Failure CONFIG if it cannot be erased."""
    names, shown = [name for name in path.split(b"/") if name], quoted(path[:200])
    if not names:
        raise Failure(Code.CONFIG, "the root cannot be erased: name a file or directory in it")
    if len(path) > PATH_MAX_BYTES or max(map(len, names)) > NAME_MAX_BYTES or b"\0" in path:
        raise Failure(Code.CONFIG, f"{shown} is too long for a path, or has a NUL")
    if not path.startswith(b"/") or b"." in names or b".." in names:
        raise Failure(Code.CONFIG, f"{shown}: give the whole path, without . and ..")
    if snapshot_inodes.NAME in names:
        text = "give the path without the snapshot: it is erased from all of them"
        raise Failure(Code.CONFIG, f"{shown}: {text}")
    is_old_copy = names[:2] == [HIDDEN, b"moves"] and len(names) > 3  # `dfs.client.shards.moves`
    if names[0] == HIDDEN and not is_old_copy:
        text = "belongs to the gateways: erase the file or the person, and its records go too"
        raise Failure(Code.CONFIG, f"{shown} {text}")
    return names
