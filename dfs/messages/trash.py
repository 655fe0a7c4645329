"""The trash: what users ask the leader about lost names.

Wire ids 260 to 269, 335, 337, 338, 400 to 409, and 1720 to 1724.
`master.state.trash` explains what is kept, and for how long.
"""

import enum

from dfs.messages.common import Attributes, Credentials
from dfs.net.rpc.codec import Message


class How(enum.IntEnum):
    """How a name or a file's contents were lost."""

    REMOVED = 0
    REPLACED = 1  # the name leads to another file since then
    EMPTIED = 2  # the file was truncated to 0 bytes


class ListLost(Message, tag=260):
    """List what a directory has lost. Answers `LostNames`, by name, the oldest first.

    `after`: only names that follow this one. `name`: only this one; the empty name means the lost
    contents of a file, whose inode is `directory` then. Raises EACCES unless the caller may read
    and search the directory, or read the file.

    `evicted`: also names that are not kept any more, with the inode 0. `moved`: also versions that
    have followed their file from another directory, if the caller owns them or has lost them.
    `below`: only what was lost while the directory `place` was below that one, and from `since_ns`
    on. `place` is `directory`, or the directory of that file. For a file, name it in any case.
    """

    directory: int
    caller: Credentials
    name: bytes | None = None
    after: bytes = b""
    evicted: bool = False
    moved: bool = False
    below: int = 0
    since_ns: int = 0
    place: int = 0
    with_attributes: bool = False
    above_ns: int = 0  # a router fills it in with `Sighted.closed_until_ns` of the junction


class ListEmptied(Message, tag=400):
    """List the lost contents of a directory's files. Answers `LostNames`.

    The page may be empty although more follow. Raises as `ListLost`.
    """

    directory: int
    caller: Credentials
    after: bytes = b""
    above_ns: int = 0  # as in `ListLost`


class LostName(Message, tag=261):
    """One lost name, and the inode that it led to. Times are in ns since 1970 UTC."""

    name: bytes
    id: int
    how: How
    inode: int
    mode: int
    size_bytes: int
    mtime_ns: int
    lost_ns: int
    ends_ns: int  # it is kept until then
    uid: int  # who has lost it
    since_ns: int = 0  # the directory had the name since then, with one file or another
    file: int = 0  # in an answer to `ListEmptied`: the file that has lost these contents
    renamed: bool = False  # it was lost under another name, and has followed its file to this one
    has_moved_on: bool = False  # it has followed its file from this name to another
    is_deleted: bool = False  # it was removed, and certainly not as a step of a save
    born_ns: int = 0  # when the inode was created
    attributes: Attributes | None = None  # if they were asked for


class LostNames(Message, tag=262):
    """A page of lost names. `complete`: no name follows."""

    lost: tuple[LostName, ...]
    complete: bool
    after: bytes = b""  # for the next page
    arrived_ns: int = 0  # since when `place` has been `below`; only for a request with a `name`
    closed_until_ns: int = 0  # the caller sees no earlier losses of others; also only with a `name`


class FindLosses(Message, tag=337):
    """Which directories at or below `top` have lost names? Answers `Losses`.

    Removed directories are left out. It checks no permissions, and so returns only numbers.
    """

    top: int
    after: int = 0


class Losses(Message, tag=338):
    """Some of these directories. `after` goes into the next request; 0: these are the last ones."""

    directories: tuple[int, ...]
    after: int


class FindLossesOf(Message, tag=406):
    """In which directories has that user removed names? Answers `LossesOf`.

    Like `FindLosses` otherwise. A directory may be in several answers.
    """

    uid: int
    after: bytes = b""


class LossesOf(Message, tag=407):
    """Some of these directories. `after` goes into the next request; b"": there are no more."""

    directories: tuple[int, ...]
    after: bytes


class BringBack(Message, tag=263):
    """Bring a lost name back, at another place if wanted. Answers `BroughtBack`.

    A directory comes back with the tree that it had, unless `only_top` leaves that to
    `RestorePage`. `replaces`: an existing file at that place is lost in turn; otherwise that is
    EEXIST. `in_place`: lost contents go back into their file, if that is the one to be replaced.
    The caller needs the rights to remove and create names in both directories. Raises ENOENT if
    nothing is kept under `id`. `inode` and `lost_ns` are those of the `LostName`. So a new leader
    recognizes a request that another one has begun to carry out, and goes on with it.

    `below` and `since_ns` limit a directory's names as in `ListLost`, with `directory` as `place`.
    """

    directory: int
    name: bytes
    id: int
    to_directory: int
    to_name: bytes
    caller: Credentials
    replaces: bool = False
    inode: int = 0
    lost_ns: int = 0
    keep: int = 0  # an `operations.Keep`, for the file that is replaced
    only_top: bool = False
    in_place: bool = False
    below: int = 0
    since_ns: int = 0
    above_ns: int = 0  # as in `ListLost`


class BroughtBack(Message, tag=264):
    """How many names are back. `failed`: how many of a directory's names are not."""

    names: int
    failed: int = 0


class Phase(enum.IntEnum):
    """What a step of a restore goes through."""

    NAMES = 0  # the names that the directory has lost
    ENTRIES = 1  # the names that it has: its files' lost contents, and the directories below


class RestoreStep(Message, tag=401):
    """One page of a restore. A client makes the first step, and gets the others from the leader.

    `name`: that of `directory` in the directory of the step before; b"" if it is the same one.
    `tree`: which names the directory had when it was removed, in the leader's terms. `source`: a
    removed directory whose names go to this one, which has taken its place. Such a step has to wait
    until no other one is left. `only`: the step concerns this name alone, and what is below it.
    `to_explain`: the encrypted names for which its request needs hints.
    """

    directory: int
    name: bytes = b""
    tree: tuple[int, ...] = ()
    source: int = 0
    only: bytes = b""
    phase: Phase = Phase.NAMES
    after: bytes = b""
    to_explain: tuple[bytes, ...] = ()


class NameHint(Message, tag=1720):
    """What a restore has to know of an encrypted name (`dfs.rules.namespace.program_names`).

    `ending` is empty, unless it is a lock or journal. `companions` are the encrypted names that its
    `COMPANIONS` would have; b"" for one that would be too long.
    """

    name: bytes
    ending: bytes = b""
    companions: tuple[bytes, ...] = ()


class RestorePage(Message, tag=402):
    """Take one step of a restore. Answers `StepTaken`.

    It brings back what restored directories still lack. With `since_ns` it also undoes all losses
    from then on; with `removed_only` not those of files that exist. What was lost before
    `earliest_ns` is left alone in any case. `hints` is None, unless the client has the key of an
    encrypted folder. `asked_ns` is the same in all attempts at one request, so that the answer
    counts what the earlier ones have restored.
    """

    step: RestoreStep
    caller: Credentials
    since_ns: int = 0
    removed_only: bool = False
    earliest_ns: int = 0
    hints: tuple[NameHint, ...] | None = None
    asked_ns: int = 0
    above_ns: int = 0  # as in `ListLost`


class Why(enum.IntEnum):
    """Why something is not back."""

    REFUSED = 0  # with an errno; another attempt may succeed
    EVICTED = 1
    NOT_KEPT = 2  # the directory keeps names for fewer days than have passed
    SLOW = 3  # the removal took so long that new files may have expired meanwhile
    THINNED = 4  # the version of that time is gone, and the next one is back
    LEFT = 5  # a lock or a journal that was there at that time; it is restored only by its name
    PASSED = 6  # the same, but it was made later, so it is not missing


class Missing(Message, tag=403):
    """A name that is not back. The empty name stands for any number of the directory's names."""

    name: bytes
    why: Why
    errno: int = 0


class StepTaken(Message, tag=404):
    """`names` are back, and `reverted` files have earlier contents.

    `before` names were removed shortly before the tree, from `before_ns` on, and stay in the trash.
    `waits_for_quota`: clients have reserved the space that is missing, and may give it back.
    """

    names: int
    reverted: int
    missing: tuple[Missing, ...]
    following: tuple[RestoreStep, ...]
    before: int = 0
    before_ns: int = 0
    waits_for_quota: bool = False


class Eviction(enum.IntEnum):
    """Why something is removed from the trash or the snapshots before its time."""

    TOO_MANY_NAMES = 1
    TOO_MANY_SMALL_FILES = 2
    MASTERS_FULL = 3
    CHUNKSERVERS_FULL = 4

    @property
    def text(self) -> str:
        return _REASONS[self - 1]


_REASONS = (
    "the trash had too many names",
    "the trash had too many small files",
    "the masters' disks were full",
    "the chunkservers were nearly full",
)


class Evicted(Message, tag=405):
    """What was removed early on one day, for one `Eviction`. `snapshot` is the last of them."""

    reason: int
    last_ns: int
    names: int
    snapshots: int
    snapshot: str


class ShowLost(Message, tag=335):
    """Let clients open a lost file by its inode for a moment. Answers Done.

    It stays in the trash. Raises ENOENT, and EACCES unless the caller may read the file.
    """

    directory: int
    name: bytes
    id: int
    caller: Credentials
    above_ns: int = 0  # as in `ListLost`


class JudgePast(Message, tag=1721):
    """What may the caller still do with an inode that has left its name? Answers `Judged`.

    From level 22 on. `inode` and `directory` are those of a snapshot, and `since_ns` is the inode's
    last change before that. The client sees no directory above `top`.
    """

    inode: int
    mode: int
    uid: int
    directory: int
    name: bytes
    since_ns: int
    caller: Credentials
    top: int


class Judged(Message, tag=1722):
    """`permissions` has READ and EXECUTE. It rests on the inodes in `seen`, with their ctimes."""

    permissions: int
    seen: tuple[tuple[int, int], ...]


class GetSight(Message, tag=1723):
    """Until when was a directory closed to the caller? From level 22 on. Answers `Sighted`."""

    directory: int
    caller: Credentials


class Sighted(Message, tag=1724):
    """`top` is the directory above it that lies in the shard's root; 0 if that is not known."""

    closed_until_ns: int
    top: int


class EmptyTrash(Message, tag=265):
    """Purge what a directory has lost, or the whole trash if `directory` is 0 (only root).

    Names that the caller could not have removed stay. Answers `BroughtBack` with the number of
    names that were purged.
    """

    directory: int
    caller: Credentials


class SetKeep(Message, tag=266):
    """Keep what is lost in a directory, and below it, for so many days at most. Answers Done.

    -1: as the directory above it. Only for the owner of the directory, and root.
    """

    directory: int
    days: int
    caller: Credentials


class GetKeep(Message, tag=267):
    """Answers `Kept`."""

    directory: int


class Kept(Message, tag=268):
    """For how many days a directory's names are kept at most; how many names the trash has."""

    days: int
    names: int


class PurgeLost(Message, tag=408):
    """Purge these names and ids of a directory. Answers as `EmptyTrash`.

    A removed directory goes with all that was in it.
    """

    directory: int
    lost: tuple[tuple[bytes, int], ...]
    caller: Credentials
