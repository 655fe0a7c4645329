"""The requests and answers of the sync protocol, version 1.

Each request is a POST to `/api/v1/sync/ROUTE`. Bodies are msgpack maps with the fields below, and
unknown fields are ignored. Names are bytes. A refused request gets the REST API's JSON error. In
requests for many things each has its own `error`: one of the API's codes, or "". Only the answer
to `watch` is not msgpack: see `Wait`.

Every request names its `top`, the folder that is synced. A folder that is not below it does not
exist for the request. So nothing is changed in a folder that somebody has just moved away.
"""

from typing import Annotated, Literal

from msgspec import Meta, Struct

ITEMS_MAX = 1000  # folders, files or changes in one request
DATA_MAX_BYTES = 4 << 20  # of files, in one request or answer
BODY_MAX_BYTES = DATA_MAX_BYTES + (1 << 20)
SMALL_BYTES = 1 << 20  # shorter files travel whole, and many in one request
FETCHED_MAX_BYTES = SMALL_BYTES + (16 << 10)  # more than a small file has once it is encrypted
WAIT_MAX_S = 50
PERIODS_MAX = 24  # of `WAIT_MAX_S`, in one `watch`
GAPS_MAX = 100
REMOVALS_MAX = 20_000  # ids in one request

Number = Annotated[int, Meta(ge=0, le=2**63 - 1)]
Time = Annotated[int, Meta(ge=-(2**63), le=2**63 - 1)]
Text = Annotated[str, Meta(max_length=100)]
CursorText = Annotated[str, Meta(max_length=2000)]
Few = Meta(max_length=ITEMS_MAX)
Version = tuple[Number, Number]  # a file's id and data version, which identify its bytes
Range = tuple[Number, Number]  # offset and length
Permissions = tuple[Annotated[int, Meta(ge=0, le=0o777)], Annotated[int, Meta(ge=0, le=2**32 - 2)]]


class Stamp(Struct, frozen=True):
    """Shows that cluster and client have the same history (`dfs.gateway.web.sync.stamps`).

    `drive` is random. The client numbers its requests; `seen` is the last one that was answered.
    Each of its processes skips a random range of numbers. `gaps` are those since `seen`.
    """

    drive: Annotated[str, Meta(pattern="^[0-9a-f]{32}$", max_length=32)]
    seen: Number
    number: Number
    gaps: Annotated[tuple[tuple[Number, Number], ...], Meta(max_length=GAPS_MAX)] = ()


class Node(Struct, frozen=True, array_like=True, gc=False):
    """A file or folder. `permissions` are mode and group for a copy that is no less private.

    `has_usual_acl`: it has an ACL as its folder has, and no chmod has taken that out of effect.
    `is_encrypted`: the top of an encrypted folder, which is given as unreadable.
    `is_away`: a volume whose shard does not answer. It is given as unreadable, too.
    `is_of_team`: its folder is for one group only, and all who may read that may read this.
    """

    kind: Literal["file", "folder", "link", "special"]
    id: Number
    version: Number
    size_bytes: Number
    mtime_ns: Time
    permissions: Permissions
    is_readable: bool
    has_usual_acl: bool = False
    is_encrypted: bool = False
    is_away: bool = False
    is_of_team: bool = False


class Entry(Struct, frozen=True, array_like=True, gc=False):
    """What a name leads to now. `is_renamed`: the name has changed, not only its inode."""

    folder: Number
    name: bytes
    node: Node | None
    is_renamed: bool = False


# -- the remote tree


class GetChanges(Struct):
    """`changes`: what has changed after the cursor. Without one, the answer says where to begin.

    `repairs` is from the last answer. If fsck has changed files since, that is `other_history`.
    `away` has the volumes that the client last saw with `is_away`.
    """

    top: Number
    stamp: Stamp
    cursor: CursorText = ""
    repairs: Number | None = None
    away: list[Number] | None = None


class Changes(Struct):
    """Without `has_more`, all that changed before the request has been sent."""

    entries: list[Entry]
    cursor: CursorText
    has_more: bool
    may_change: bool  # whether the top is more than a share for viewing
    path: bytes  # of the top
    repairs: Number
    made: list[Number]  # the folders that a batch after the stamp's `seen` has made
    is_encrypted: bool = False  # the top is an encrypted folder, or lies in one
    editable: list[Number] = []  # without `may_change`: folders that other shares let one change


class Wait(Struct):
    """`wait`: answer when something may have changed after the cursor, or after `WAIT_MAX_S`.

    `watch` does so up to `periods` times. Its body is a stream with a line of JSON for each answer.
    It ends after an answer that has changes or an `error`.
    """

    top: Number
    cursor: CursorText
    periods: Annotated[int, Meta(ge=1)] = PERIODS_MAX


class Waited(Struct):
    """Nothing below the top has changed up to `cursor`."""

    cursor: CursorText
    has_changes: bool
    error: Text = ""  # only in a stream


class List(Struct):
    """`list`: the entries of folders, each after a name. Later folders may be left out."""

    top: Number
    folders: Annotated[list[tuple[Number, bytes]], Few]


class Listing(Struct):
    """A page of one folder."""

    entries: list[tuple[bytes, Node]] = []
    has_more: bool = False
    error: Text = ""


class GetVersions(Struct):
    """`versions`: for each folder and name, the ids that its file had before it was saved.

    They come from the trash, and so may be incomplete.
    """

    top: Number
    files: Annotated[list[tuple[Number, bytes]], Few]


class Pin(Struct):
    """`pin`: the identities of files or folders, which get one if they have none; 0 if they cannot.

    Only the id of each version counts.
    """

    top: Number
    files: Annotated[list[File], Few]


class GetHolders(Struct):
    """`holders`: for each identity, the `Entry` that has it now; None if none below the top has."""

    top: Number
    identities: Annotated[list[Number], Few]


# -- contents


class File(Struct, frozen=True, array_like=True):
    """A name, and the version that it must lead to."""

    folder: Number
    name: bytes
    version: Version


class Fetch(Struct):
    """`fetch`: small files as they are now, whatever their versions. Later ones may be left out."""

    top: Number
    stamp: Stamp
    files: Annotated[list[File], Few]
    with_data: bool


class Fetched(Struct):
    """One file. `sum` is the SHA-256 of its bytes."""

    node: Node | None = None
    sum: bytes = b""
    data: bytes = b""
    error: Text = ""


class Ranges(Struct):
    """`read` answers the bytes of these ranges, and `segments` their tables (see `deltas`).

    `outline` takes no ranges, and answers `Outlined`.
    """

    top: Number
    file: File
    ranges: Annotated[list[Range], Few] = []


class Outlined(Struct):
    """A file's sum and its table of runs. Without a sum the gateway is not finished: ask again."""

    sum: bytes = b""
    runs: bytes = b""


class BeginUpload(Struct):
    """`uploads`: begin a large file. `same`: where it equals the file that it replaces, `base`.

    `copy_of` and `revives` are as in `Save`.
    """

    top: Number
    folder: Number
    size_bytes: Annotated[int, Meta(ge=0, le=1 << 50)]
    base: File | None = None
    same: Annotated[list[Range], Few] = []
    copy_of: bytes = b""
    revives: File | None = None


class Upload(Struct):
    """An upload in pieces, as in the REST API."""

    id: Text
    piece_bytes: Annotated[int, Meta(ge=1)]
    needed: list[Number]


class Piece(Struct):
    """`uploads/piece`: one piece, made of new bytes and of ranges of the base."""

    top: Number
    upload: Text
    index: Number
    base: File
    parts: list[bytes | Range]


class Seal(Struct):
    """`uploads/seal`: no more pieces follow. Answers `Outlined`, without runs."""

    upload: Text


# -- changes; each fails with `changed` or `exists` unless the cluster has what it expects


class Save(Struct, tag="save"):
    """Make `data`, or a sealed upload, the file of that name. `replaces` None: the name is free.

    A new file may be a `copy_of` another name in the folder. Or it `revives` a file that was
    removed from its name, and gets that one's links. It keeps the encrypted class of either.
    """

    folder: Number
    name: bytes
    replaces: Version | None
    sum: bytes
    mtime_ns: Time
    is_executable: bool | None  # None: as the replaced file
    permissions: Permissions | None = None  # of a new file
    data: bytes = b""
    upload: Text = ""
    copy_of: bytes = b""
    revives: File | None = None


class Touch(Struct, tag="touch"):
    """Set the time of a file, or its executable bit. What its owner alone may do is left out."""

    folder: Number
    name: bytes
    version: Version
    mtime_ns: Time | None
    is_executable: bool | None


class Move(Struct, tag="move"):
    """Give the file or folder with that id a free name.

    `may_copy`: if volume or key differ, the gateway may copy and remove it. See `Result.copies`.
    """

    folder: Number
    name: bytes
    id: Number
    new_folder: Number
    new_name: bytes
    may_copy: bool = False


class MakeFolder(Struct, tag="mkdir"):
    """Make a folder with a free name.

    `renews`: the id of the folder that has the name. It stays, but loses its shares, links and
    comments, since the device has put another in its place.
    """

    folder: Number
    name: bytes
    permissions: Permissions | None = None
    renews: Number = 0


class Destination(Struct, frozen=True, array_like=True):
    """A path below another synced top."""

    top: Number
    path: Annotated[bytes, Meta(max_length=1 << 16)]


class Remove(Struct, tag="remove"):
    """Remove that version of a file, or the empty folder with that id.

    `with_folder`: its folder is removed next, and the trash shall restore both together.
    `moved_to`: the device has uploaded it there.
    """

    folder: Number
    name: bytes
    version: Version
    with_folder: bool = False
    moved_to: Destination | None = None


Change = Save | Touch | Move | MakeFolder | Remove


class Batch(Struct):
    """`batch`: independent changes. They are durable when the answer, a `Result` each, comes."""

    top: Number
    stamp: Stamp
    changes: Annotated[list[Change], Few]


class Result(Struct):
    """The outcome of one change. `message` is for people.

    `copies` has the old and the new version of each file and folder that a move has copied.
    """

    node: Node | None = None
    error: Text = ""
    message: str = ""
    copies: list[tuple[Version, Version]] = []


class Open(Struct):
    """`open`: give the caller's private file or folder the permissions of a new one.

    Without `for_others` only its group gains. Only the id of the version counts.
    """

    top: Number
    file: File
    for_others: bool


class Removals(Struct):
    """`confirm`: the user has confirmed the removal of these files, in any folder.

    `confirmed` answers those of the ids for which that is so.
    """

    ids: Annotated[list[Number], Meta(max_length=REMOVALS_MAX)]


class Erased(Struct):
    """`erased` takes `Removals`, and answers those ids that an erasure has taken.

    `mark` changes with each erasure. Gateways before 0.21.0 lack this call.
    """

    ids: list[Number]
    mark: Number


def device_code(digest: str) -> str:
    """Return what a device and the browser both show of the digest of its new token."""
    return f"{digest[:4]}-{digest[4:8]}".upper()
