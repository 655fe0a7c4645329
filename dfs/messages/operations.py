"""The commands of a session: every change of the namespace. Wire ids 20 to 59, 1510, 1511, 1740.

A client sends them numbered, in a `Submit` (C3); the master applies each number once and keeps its
answer. Each operation names the credentials under which it runs; the master enforces ownership,
sticky bits and the parent's write and search permission (`access(2)` rules, root passes). An
operation that fails answers `Refused` with the errno of the corresponding system call and changes
nothing.

Answers: creating operations and `SetAttributes` answer `Attributes` of the inode concerned,
`AllocateChunks` and the like answer `ChunkMap` (in `metadata`), the others `Done`.
"""

import enum
from typing import TypeGuard

from dfs.messages.common import Credentials
from dfs.net.rpc.codec import Message

ALL_LISTED = 2**63 - 1  # as `Unlink.listed`: the name may have been found in any client's listing


class RenameFlags(enum.IntFlag):
    """renameat2(2)."""

    NONE = 0
    NOREPLACE = 1
    EXCHANGE = 2


class XattrFlags(enum.IntFlag):
    """setxattr(2)."""

    NONE = 0
    CREATE = 1
    REPLACE = 2


class Keep(enum.IntEnum):
    """For how long the trash keeps a name that an operation loses (`master.state.trash`)."""

    BY_AGE = 0
    ALONE = 1  # for the full time; it does not come back when its directory does
    WITH_DIRECTORY = 2  # for the full time; its directory is removed next
    # For the full time. It comes back with its directory if removals go on without a pause until
    # that is gone.
    IN_RUN = 3


class Create(Message, tag=20):
    """open(O_CREAT): create a regular file, or answer the existing one.

    `exclusive`: refuse that (EEXIST).

    An existing directory is refused with EISDIR. Any other existing inode is answered as it is.
    `nameless` is open(O_TMPFILE): the file is an orphan until `MakeLink` gives it its `first` name.
    """

    parent: int
    name: bytes
    mode: int  # permission bits only
    exclusive: bool
    caller: Credentials
    umask: int = 0  # bits removed from the mode, unless the directory has a default ACL
    nameless: bool = False  # then `name` is b""


class MakeNode(Message, tag=21):
    """mknod(2): regular file, fifo, socket or device, by the type in `mode`."""

    parent: int
    name: bytes
    mode: int
    rdev: int
    caller: Credentials
    umask: int = 0  # as in `Create`


class MakeDirectory(Message, tag=22):
    """mkdir(2). A setgid parent hands down its group and the bit."""

    parent: int
    name: bytes
    mode: int
    caller: Credentials
    umask: int = 0  # as in `Create`


class MakeSymlink(Message, tag=23):
    """symlink(2)."""

    parent: int
    name: bytes
    target: bytes
    caller: Credentials


class MakeLink(Message, tag=24):
    """link(2); EPERM for a directory, EMLINK at LINK_MAX, ENOENT for an unlinked inode."""

    inode: int
    parent: int
    name: bytes
    caller: Credentials
    first: bool = False  # the inode was created without a name, and so may have no link


class Unlink(Message, tag=25):
    """unlink(2). An inode without links becomes an orphan until no session has it open.

    `expects`: as in `Rename`. The client fills in the last two fields, for the trash. `listed`: the
    highest cookie that it has shown in a listing of the directory, or a higher one; -1 stands for
    all. `called_ns`: its time of the call.
    """

    parent: int
    name: bytes
    caller: Credentials
    expects: tuple[int, int] | None = None
    keep: int = 0  # a `Keep`
    listed: int = -1
    called_ns: int = 0
    is_final: bool = False  # it is no step of a save: this client replaces files in one step


class RemoveDirectory(Message, tag=26):
    """rmdir(2); ENOTEMPTY.

    With `expects` the name must lead to that inode, with that ctime (ESTALE). `listed` and
    `called_ns` are as in `Unlink`. `began_ns`: when the caller began to remove what was in the
    directory, by the same clock; 0 if that is unknown.
    """

    parent: int
    name: bytes
    caller: Credentials
    expects: tuple[int, int] | None = None
    keep: int = 0  # a `Keep`
    listed: int = -1
    called_ns: int = 0
    began_ns: int = 0


class Rename(Message, tag=27):
    """renameat2(2): EINVAL into its own subtree, ENOTEMPTY, EISDIR, ENOTDIR, sticky rules.

    `flags` is a `RenameFlags` value. With `expects` the new name must lead to that inode, with that
    `data_version`; otherwise nothing changes (ESTALE). So a client replaces only the file that it
    knows.

    Between quotas it fails with EXDEV, unless the tree has at most `reassigns_max` names. Only the
    leader carries out such a rename.
    """

    parent: int
    name: bytes
    new_parent: int
    new_name: bytes
    flags: int
    caller: Credentials
    expects: tuple[int, int] | None = None
    keep: int = 0  # a `Keep`, for the file that is replaced
    reassigns_max: int = 0


class SetAttributes(Message, tag=28):
    """chmod, chown, truncate and utimens in one; None leaves a field alone.

    Times are given as a value, or with `atime_now`/`mtime_now` as the time of the command.
    `through_handle` is set for ftruncate: the handle was opened for writing, so the file's mode is
    not checked again. Clears setuid and setgid as POSIX says. A size below a chunk's written length
    leaves a truncation pending on that chunk (see `metadata.ChunkLocation`).

    Truncating a very long file, or clearing it beyond its end, takes several operations. The answer
    has the size reached. The client repeats the request, as a new operation, until that is the
    requested size.

    A file that grows must show zeros. So data that chunks hold beyond its old end is truncated in
    the same way. Such data remains when a client dies before it commits its writes. A client sets
    `keep_tail` to prevent this if it knows that only its own data is there. With `grow_only` a file
    that has at least that size stays as it is.
    """

    inode: int
    caller: Credentials
    mode: int | None = None
    uid: int | None = None
    gid: int | None = None
    size_bytes: int | None = None
    atime_ns: int | None = None
    mtime_ns: int | None = None
    atime_now: bool = False
    mtime_now: bool = False
    through_handle: bool = False
    grow_only: bool = False
    keep_tail: bool = False
    flags: int | None = None  # chattr(1): `dfs.rules.namespace.flags`
    keep: int = 0  # a `Keep`, for the contents that a truncation to 0 loses


class SetXattr(Message, tag=29):
    """setxattr(2); `flags` is an `XattrFlags` value. Namespaces user, trusted, security, system.

    user.* exists only on regular files and directories (EPERM). Only root may set trusted.*
    (EPERM), and others do not see it. Of system.* only the ACLs exist (`dfs.rules.namespace.acls`).
    An unknown prefix is refused with EOPNOTSUPP. With `expects` the present value must be that one,
    b"" for none (ESTALE).
    """

    inode: int
    name: bytes
    value: bytes
    flags: int
    caller: Credentials
    expects: bytes | None = None


class RemoveXattr(Message, tag=30):
    """removexattr(2); ENODATA."""

    inode: int
    name: bytes
    caller: Credentials


class CommitWrite(Message, tag=31):
    """Make written data part of the file. Its size becomes at least `end_bytes`.

    The client sends this after the data has reached the replicas, and before flush, fsync or close
    returns. If only times change, an fsync may send it earlier. It sets mtime (to `mtime_ns` or the
    command's time) and ctime, raises `data_version`, and clears setuid and setgid unless the caller
    is root. A file that was a small file (`SetContents`) has all its data in chunks from now on.

    `written_ns` is the time of the last write. It becomes the file's ctime, unless the file has
    changed since. `cuts` names the chunks whose pending truncation the writer has carried out on
    the replicas: index and generation of each. `written` names the fresh chunks that now have all
    their replicas: index and handle of each. `blocks` says how many blocks of a chunk are allocated
    on disk: for each chunk its index, the number of blocks, and the number that the writer knew
    before. `open_ended`: until the next change of its data, the writer defers the size: it sends
    the file's end to the chunk in which the file ends now (`dfs.client.file.deferred_size`).

    `taken` names blocks that overlays have stopped borrowing, and that are durable there: index,
    handle and a bitmap for each overlay. An overlay in `cuts` stops borrowing all blocks that are
    truncated; the writer has copied what stays of the first one.
    """

    inode: int
    end_bytes: int
    caller: Credentials
    mtime_ns: int | None = None
    cuts: tuple[int, ...] = ()
    written: tuple[int, ...] = ()
    written_ns: int | None = None
    blocks: tuple[int, ...] = ()
    open_ended: bool = False
    taken: tuple[tuple[int, int, bytes], ...] = ()


class SetContents(Message, tag=34):
    """Store the whole contents of a small file. The masters keep them with the file's other rows.

    From the end of `data` up to `size_bytes` the file has zeros. `checksum` is computed by the
    writer. Like CommitWrite this sets times, raises `data_version`, and clears setuid and setgid.
    EINVAL for a file that has chunks, and for more than `layout.CONTENTS_MAX_BYTES`.
    """

    inode: int
    data: bytes
    size_bytes: int
    checksum: int
    caller: Credentials
    mtime_ns: int | None = None
    writes: int = 1  # the number of writes that it combines; `data_version` rises by as many


class CreateSmallFile(Message, tag=41):
    """An exclusive `Create` and a `SetContents` as one change.

    So the file needs no temporary name to appear whole. It is not opened.
    """

    parent: int
    name: bytes
    mode: int
    data: bytes
    checksum: int
    caller: Credentials
    umask: int = 0
    mtime_ns: int | None = None


class AllocateChunks(Message, tag=32):
    """Give each of the chunks [first_index, first_index + count) of a file a handle and replicas.

    Existing chunks are answered as they are. A client sends `replicas` empty, and names servers
    that just failed it in `avoid`. Before the leader proposes the command, it fills in `replicas`:
    one tuple of server ids per chunk that it knows to be missing. It also fills in `wanted`: how
    many replicas each chunk should have, however many servers there are now. A client that has
    reserved chunks (`metadata.TakeChunks`) fills in all of this by itself, with their handles.
    """

    inode: int
    first_index: int
    count: int
    avoid: tuple[int, ...] = ()
    replicas: tuple[tuple[int, ...], ...] = ()
    wanted: int = 0
    first_handle: int = 0  # 0: the next free ones
    key_class: int = 0  # the storage class whose key encrypts the replicas; from level 22 on


class DropReplicas(Message, tag=33):
    """Remove the `failed` servers from a chunk's replica set and raise its version.

    This applies only while the chunk has exactly `version`, so that two reports of one failure
    count once. Enough replicas must remain, which the masters decide. Otherwise nothing changes.
    Answers `ChunkMap` with the chunk as it is now. A client sends this when a write fails. While
    there are too few replicas the client waits until repair adds one.

    With `failed` empty the set stays the same and is resynced. A client sends this when it gave up
    a write that some replicas may have applied.
    """

    inode: int
    index: int
    handle: int
    version: int
    failed: tuple[int, ...]


class CloneChunks(Message, tag=35):
    """The target file shares the source's chunks [first, first + count), placed from index `at` on.

    The target's size becomes at least `end_bytes`. The last chunk may be shared only in part, if
    both files end there. No data is copied: both files refer to the same chunks, and a writer to
    either file makes a copy first (`ReplaceChunk`). EOPNOTSUPP if sharing is impossible: for small
    files, whose contents the masters keep, for files that have changed meanwhile, and between
    storage classes with different keys.
    """

    inode: int  # the source
    target: int
    first: int
    at: int
    count: int
    end_bytes: int
    caller: Credentials


class ReplaceChunk(Message, tag=36):
    """Replace a chunk that a file shares by the file's own copy.

    The copy exists and is durable. `handle` was reserved before (`metadata.TakeChunks`), and
    `blocks` is the number of its blocks with data. Nothing changes if the file has another chunk
    there by now, or was truncated there. Answers `ChunkMap` with the chunk as it is.

    With `bases` the copy is an overlay. Each is the handle of a durable chunk that nobody writes
    to, and a bitmap of the blocks that are borrowed from it. `blocks` does not count these. Nothing
    changes if a base is gone.

    With a `caller` the copy contains a write. If the chunk is replaced, that is committed in the
    same step, as by a `CommitWrite` with that and the next three fields.

    With a `contents_version` (from level 22 on) the copy is that of a small file's row, which it
    replaces if the file still has that `data_version`. Neither this nor any time changes.
    """

    inode: int
    index: int
    old_handle: int
    generation: int  # of the extent when it was copied; it has no pending truncation now
    handle: int
    servers: tuple[int, ...]
    wanted: int
    blocks: int
    bases: tuple[tuple[int, bytes], ...] = ()
    caller: Credentials | None = None
    end_bytes: int = 0
    mtime_ns: int | None = None
    written_ns: int | None = None
    key_class: int = 0  # as in `AllocateChunks`
    contents_version: int = 0


class QuotaState(enum.IntEnum):
    """The progress of a change to a directory's quota, which has to reach all entries below it."""

    IN_FORCE = 0
    SETTING = 1
    REMOVING = 2


class TemporaryStep(enum.IntEnum):
    """The life of a quota that only counts a large tree for its rename."""

    BEGIN = 1
    COUNTED = 2
    REMOVE = 3
    END = 4


class SetQuota(Message, tag=37):
    """Limit what a directory and everything below it may use; 0 for no limit.

    EPERM unless uid is 0.

    `InheritQuota` applies the quota to existing entries, from the top down. Until that is finished,
    `state` is SETTING or REMOVING.
    """

    inode: int
    files_max: int
    bytes_max: int
    state: int  # a QuotaState
    caller: Credentials
    temporary: int = 0  # a TemporaryStep


class InheritQuota(Message, tag=38):
    """Count a directory's entries against the same quota as the directory.

    This concerns the entries with a cookie in (after, until], except those with a quota of their
    own.
    """

    inode: int
    after_cookie: int
    until_cookie: int


class TakeRoom(Message, tag=39):
    """Reserve a part of a quota, which the session may use by itself. See `master.state.quotas`.

    `more_files` and `more_bytes` are useful but not required. With `back` the session gives that
    much back instead; with no amounts, all that it has. Answers `RoomTaken`, or EDQUOT.
    """

    quota: int
    files: int = 0
    bytes: int = 0
    more_files: int = 0
    more_bytes: int = 0
    back: bool = False


class SetClass(Message, tag=40):
    """Give an inode and its chunks a storage class.

    No time of the inode changes, except the atime if the class passes idle files on.
    EPERM unless the caller is the owner or root; CONFIG for an unknown class. One operation looks
    at a bounded number of chunks, from `first_index` on. Answers `metadata.ClassSet`, which says
    where the next operation has to go on.

    The file loses its home class, so it stays. Root may name a `home_class`.

    A credential may only give a class with a key to an empty file, and has to name an inode that
    has this class: `like`. So a mount's rescued copy of a file gets the file's key.
    """

    inode: int
    storage_class: int
    caller: Credentials
    first_index: int = 0
    home_class: int | None = None
    like: int = 0


class MakeJunction(Message, tag=1510):
    """In shard 0: have a new name lead to a directory of another shard.

    EPERM unless uid is 0. EXDEV under a quota.
    """

    parent: int
    name: bytes
    root: int
    caller: Credentials


class RemoveJunction(Message, tag=1511):
    """Remove a junction; its volume stays. ESTALE unless the name is one that leads to `root`."""

    parent: int
    name: bytes
    root: int
    caller: Credentials


class SetBirthTimes(Message, tag=1740):
    """Give copies the birth times of their originals. Not for credentials.

    `times` are inodes with their new times. All must count against the quota of the directory
    `inode` (EINVAL). No other time changes.
    """

    inode: int
    times: tuple[tuple[int, int], ...]


class ChargeDirectory(Message, tag=1800):
    """Have a directory take so many more bytes, for data that is stored elsewhere on its behalf.

    Not for credentials. The total never falls below 0. It counts for `du` and for quotas, which do
    not refuse it. `Inode.rdev` has it exactly, and `Inode.blocks` rounded up.
    """

    inode: int
    more_bytes: int


Operation = (
    Create
    | MakeNode
    | MakeDirectory
    | MakeSymlink
    | MakeLink
    | Unlink
    | RemoveDirectory
    | Rename
    | SetAttributes
    | SetXattr
    | RemoveXattr
    | CommitWrite
    | SetContents
    | AllocateChunks
    | DropReplicas
    | CloneChunks
    | ReplaceChunk
    | SetQuota
    | InheritQuota
    | TakeRoom
    | SetClass
    | CreateSmallFile
    | MakeJunction
    | RemoveJunction
    | SetBirthTimes
    | ChargeDirectory
)


# Each makes an inode.
CREATING = (Create, MakeNode, MakeDirectory, MakeSymlink, CreateSmallFile, MakeJunction)
GROWING = (*CREATING, MakeLink, SetXattr, CloneChunks)  # each makes the masters store more


def for_log(operation: Operation) -> str:
    """Describe an operation without the user's data, since no erasure reaches a log file."""
    parts = []
    for field in operation.__struct_fields__:
        value = getattr(operation, field)
        is_data = field in _DATA_FIELDS and isinstance(value, bytes | bytearray | memoryview)
        parts.append(f"{field}=<{len(value)} bytes>" if is_data else f"{field}={value!r}")
    return f"{type(operation).__name__}({', '.join(parts)})"


def reassigns(operation: object) -> TypeGuard[Rename]:
    """Whether the operation is a rename that may take inodes to another quota."""
    return type(operation) is Rename and operation.reassigns_max > 0


def named(operation: Operation) -> dict[int, tuple[bytes, ...]]:
    """Return the inodes that an operation names, each with the names that it uses in them.

    Inodes to which these names lead may change, too. They are not included.
    """
    found: dict[int, tuple[bytes, ...]] = {}
    if isinstance(operation, _OF_INODE):
        found[operation.inode] = ()
    if isinstance(operation, CloneChunks):
        found[operation.target] = ()
    if isinstance(operation, _OF_NAME):
        found[operation.parent] = (operation.name,) if operation.name else ()
    if isinstance(operation, Rename):
        others = found.get(operation.new_parent, ())
        found[operation.new_parent] = (*others, operation.new_name)
    return found


_DATA_FIELDS = ("data", "value", "expects", "target")
_OF_INODE = (
    MakeLink,
    SetAttributes,
    SetXattr,
    RemoveXattr,
    CommitWrite,
    SetContents,
    AllocateChunks,
    CloneChunks,
    ReplaceChunk,
    SetQuota,
    InheritQuota,
    SetClass,
    SetBirthTimes,
    ChargeDirectory,
)
_OF_NAME = (
    *CREATING,
    MakeLink,
    Unlink,
    RemoveDirectory,
    RemoveJunction,
    Rename,
)
