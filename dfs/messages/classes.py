"""Requests about storage classes. Wire ids 510 to 529, 600."""

import re

from dfs.messages.common import Credentials
from dfs.messages.kms import KeyState
from dfs.net.rpc.codec import Message

NEVER = -1  # as `after_s` and `then`
INODES_MAX = 4096  # of one ApplyClasses
USED_MAX = 100_000  # of one ReportUse
STANDARD_AFTER_S = 86_400
SECONDS_MAX = 100 * 366 * 86_400
NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")  # of classes, tiers, keys and buckets
NAME_RULE = "use up to 63 letters, digits, '.', '_' and '-'"
UNLIMITED = 2**63 - 1  # as `budget_bytes`
AUTO_IDLE_S = 16 * 86_400  # the `idle_s` of `--idle auto`, with which use is recorded by the day


class Returns(Message, tag=525):
    """How the files that idleness has moved come back to their class.

    `budget_bytes` may return in a day; 0 lets the leader choose. `has_guard` keeps backups from
    bringing files back. Only with `may_decrypt` does a file return from a class with a key to one
    without. With `hot_bytes`, files leave so that the class holds about that, and `idle_s` only
    sets how finely use is recorded.
    """

    budget_bytes: int = 0
    has_guard: bool = True
    may_decrypt: bool = False
    hot_bytes: int = 0


class StorageClass(Message, tag=510):
    """How the chunks of some files are stored once nobody changes them any more.

    `number` is what inodes and chunks have (`dfs.rules.namespace.storage_classes`). A frozen chunk
    is packed when it is `after_s` old. `k` and `m` are the code; 0 and 0 let the leader choose.
    Packs go to servers of that `tier`, or to an outside `bucket`. Files that nobody has read or
    written for `idle_s` get the class `then`. Deleted data leaves the packs within
    `erase_within_s`; 0: no promise. `key` is the name of a key file on the chunkservers, and never
    changes.
    """

    number: int
    name: str
    after_s: int = NEVER
    k: int = 0
    m: int = 0
    tier: str = ""
    then: int = NEVER
    idle_s: int = 0
    erase_within_s: int = 0
    bucket: str = ""
    key: str = ""
    key_digest: bytes = b""
    then_since_s: int = 0  # since when it has a `then`, and use is recorded; since 1970
    returns: Returns | None = None

    @property
    def hot_bytes(self) -> int:
        """The size of a class with `--idle auto`; otherwise 0."""
        return 0 if self.returns is None else self.returns.hot_bytes


class DefineClass(Message, tag=511):
    """Create a class, or change the one with that name. Answers ClassDefined.

    The leader fills in `number`, `key_digest` and `then_since_s`. `force` allows a code with one
    piece of parity. Errors: EPERM unless the caller is root; CONFIG, with the cause and the remedy.
    """

    storage_class: StorageClass
    creates: bool
    caller: Credentials
    force: bool = False
    knows_returns: bool = False  # if not, the class keeps them


class ClassDefined(Message, tag=512):
    storage_class: StorageClass
    warnings: tuple[str, ...] = ()


class ListClasses(Message, tag=513):
    """Answers Classes. Without `counts` it is quick, and `uses` is empty."""

    counts: bool = False


class ClassUse(Message, tag=514):
    """What one class holds.

    `plain_bytes` are those of its packed chunks, and `waiting_bytes` those of the others, which are
    replicated. Its packs have `packed_bytes`, and take `stored_bytes` of disks or buckets, of which
    `dead_bytes` belong to no chunk any more. `code` is what a new pack would get now, as text.
    `problem`: why the last job has failed.
    """

    number: int
    plain_bytes: int = 0
    waiting_bytes: int = 0
    packed_bytes: int = 0
    stored_bytes: int = 0
    dead_bytes: int = 0
    packs: int = 0
    code: str = ""
    problem: str = ""


class Classes(Message, tag=515):
    """`has_schedule`: snapshots are taken regularly, so chunks are frozen and can be packed."""

    classes: tuple[StorageClass, ...]
    uses: tuple[ClassUse, ...] = ()
    has_schedule: bool = False
    obstacles: tuple[tuple[int, str], ...] = ()  # classes whose key or bucket servers lack


class ApplyClasses(Message, tag=516):
    """Bring frozen chunks into the form of their classes now, whatever their age.

    This concerns the chunks of these files, or with `everything` all chunks. It concerns only
    handles below `below`; with 0 the leader takes all that are frozen now. The client repeats the
    request, with the `below` of the answer, until nothing is left. Answers Remaining.
    """

    inodes: tuple[int, ...]
    everything: bool = False
    below: int = 0


class CompactClasses(Message, tag=517):
    """Rewrite all packs of these classes that have a dead item, or not the present code.

    It concerns bodies with numbers below `below`, and is repeated like ApplyClasses.
    """

    numbers: tuple[int, ...]
    below: int = 0


class Unapplied(Message, tag=524):
    """What `ApplyClasses` cannot change. It names up to `INODES_MAX` files of each kind."""

    shared: tuple[tuple[int, int], ...] = ()  # a file, and the class in which others keep its data
    written: tuple[int, ...] = ()  # files that are being written, and have data of another key
    historic: tuple[int, ...] = ()  # the classes in which snapshots or the trash have data
    # Who keeps small files of a class with a key in plain text. b"" is a mark of a mirror.
    plain_snapshots: tuple[bytes, ...] = ()
    plain_trash: bool = False


class Remaining(Message, tag=518):
    """How many chunks or packs are left. `problem`: why the last job for them has failed."""

    count: int
    bytes: int
    below: int
    problem: str = ""
    unapplied: Unapplied | None = None  # in the first answer to `ApplyClasses`
    keepers: tuple[str, ...] = ()  # in the last one to `CompactClasses`: what keeps removed data


class BucketState(Message, tag=519):
    """An outside bucket of which a chunkserver has the settings. `problem`: why it is unusable."""

    name: str
    problem: str = ""


class Storage(Message, tag=520):
    """What a chunkserver has for storage classes. `keys` are names and digests."""

    tier: str = ""
    keys: tuple[tuple[str, bytes], ...] = ()
    buckets: tuple[BucketState, ...] = ()
    failed_packs: tuple[int, ...] = ()  # some that it could not read lately
    wrapped_keys: tuple[KeyState, ...] = ()  # those that it has unwrapped are in `keys`, too

    def key_problem(self, name: str) -> str:
        """Return why the server has the key's file and cannot unwrap it, or ""."""
        return next((k.problem for k in self.wrapped_keys if k.name == name and k.is_missing), "")

    def bucket_problem(self, name: str) -> str:
        """Return why the server cannot use that bucket, or ""."""
        missing = f"bucket {name} is not known there: put {name}.toml into its `buckets_dir`"
        return next((one.problem for one in self.buckets if one.name == name), missing)


class ClassProblem(Message, tag=521):
    """Something that an operator has to mend, or to know.

    `kind`: "key", "bucket", "jobs", "data" (packs lack what files need), or "exposed" (data is not
    under its class's key). `is_unreadable`: files cannot be read because of it.
    """

    name: str  # of the class; "" for a bucket that no class names any more
    kind: str
    text: str
    is_unreadable: bool = False
    remedy: str = ""  # if it is not the usual one for that kind


class PackStatus(Message, tag=522):
    """The part of the cluster's status about packs. The counts are those of coded packs.

    `lacking` have lost a piece, and include the others. `endangered` have only k pieces left.
    """

    lacking: int = 0
    endangered: int = 0
    unreadable: int = 0
    problems: tuple[ClassProblem, ...] = ()
    is_counting: bool = False  # a new leader has not judged its packs yet
    notes: tuple[ClassProblem, ...] = ()  # they do not change the cluster's state
    spare_pieces: int | None = None  # of the coded pack that has fewest; None without any


class ReportUse(Message, tag=600):
    """The session has used these files since its last report. Answers Done."""

    session: int
    inodes: tuple[int, ...]
