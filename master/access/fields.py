"""Classifies every field that a client with a volume's credential can send to the leader.

A field's kind says what it refers to, and bounds its values. Within these bounds no number
overflows a record and no name a key, either of which would stop every master. A message with a
field that is missing here cannot be checked, and so does not pass.

msgspec checks the bounds: it decodes the message again, as a twin class with constrained types.
"""

import errno
from functools import cache, reduce
from operator import or_
from typing import Annotated, Any, get_args

import msgspec
from msgspec import Meta

from dfs.errors import Code, Failure
from dfs.layout import NAME_MAX_BYTES
from dfs.messages import locks, metadata, remains, rewind, rows, sizes, trash
from dfs.messages import operations as ops
from dfs.messages.classes import ReportUse
from dfs.messages.cluster import GetMasters
from dfs.messages.common import Credentials
from dfs.messages.erasure import FOUND_MAX, FindErased
from dfs.messages.health import NAMED_MAX
from dfs.messages.mirror import PinVersion
from dfs.messages.snapshots import CreateSnapshot, ListSnapshots
from dfs.net.rpc.codec import Message, encode
from dfs.rules.namespace.records import NUMBER_END, TIME_MAX_NS, TIME_MIN_NS

FIELDS: dict[type[Message], dict[str, Any]] = {}  # filled here, and constant afterwards
_TWINS: dict[type[Message], Any] = {}


def _up_to(most: int, title: str = "") -> Any:
    return Annotated[int, Meta(ge=0, le=most, title=title)]


def _many(kind: Any, most: int = 1 << 20) -> Any:
    return Annotated[tuple[kind, ...], Meta(max_length=most)]


def _group(*kinds: Any) -> Any:
    return tuple.__class_getitem__(kinds)


def _classify(message: type[Message], flags: str = "", /, **kinds: Any) -> Any:
    """Register the kinds of a message's fields, and return its twin. `flags` names the booleans."""
    FIELDS[message] = kinds = dict.fromkeys(flags.split(), bool) | kinds
    fields = [(name, kinds.get(name, None)) for name in message.__struct_fields__]
    wire_id = message.__struct_config__.tag
    twin = msgspec.defstruct(message.__name__, fields, tag=wire_id, array_like=True, gc=False)
    _TWINS[message] = twin
    return twin


# These refer to things that may belong to others. Each needs a rule.
INODE = _up_to(NUMBER_END - 1, "inode")
HANDLE = _up_to(NUMBER_END - 1, "handle")
SESSION = _up_to(NUMBER_END - 1, "session")  # `master.credentials` checks whose it is

NUMBER = _up_to(NUMBER_END - 1)
SMALL = _up_to(2**32 - 1)
SEQUENCE = _up_to(2**56)
SIGNED: Any = Annotated[int, Meta(ge=TIME_MIN_NS, le=TIME_MAX_NS)]
MOMENT = _up_to(2**62)  # a time to which the masters add durations
NAME: Any = Annotated[bytes, Meta(max_length=NAME_MAX_BYTES)]
KEEP = _up_to(int(max(ops.Keep)))
SERVERS = _many(SMALL, 4096)
EXPECTED = _group(NUMBER, SIGNED) | None  # only compared with what a name leads to
CALLER = _classify(
    Credentials, uid=SMALL, gid=SMALL, groups=_many(SMALL, 65536), actor=None, origin=None
)

# -- operations

_ENTRY = {"parent": INODE, "name": NAME, "caller": CALLER}
_NEW = {**_ENTRY, "mode": SMALL, "umask": _up_to(0o7777)}  # more would clear the file type
_REMOVAL = {**_ENTRY, "expects": EXPECTED, "keep": KEEP, "listed": SIGNED, "called_ns": MOMENT}
_FILE = {"inode": INODE, "caller": CALLER}
_CONTENTS = {"data": bytes, "checksum": int, "mtime_ns": SIGNED | None}

_classify(ops.Create, "exclusive nameless", **_NEW)
_classify(ops.MakeNode, **_NEW, rdev=NUMBER)
_classify(ops.MakeDirectory, **_NEW)
_classify(ops.CreateSmallFile, **_NEW, **_CONTENTS)
_classify(ops.MakeSymlink, **_ENTRY, target=bytes)
_classify(ops.MakeLink, "first", **_ENTRY, inode=INODE)
_classify(ops.Unlink, "is_final", **_REMOVAL)
_classify(ops.RemoveDirectory, **_REMOVAL, began_ns=MOMENT)
_classify(
    ops.Rename,
    **_ENTRY,
    new_parent=INODE,
    new_name=NAME,
    flags=SMALL,
    expects=EXPECTED,
    keep=KEEP,
    reassigns_max=SMALL,
)
_classify(
    ops.SetAttributes,
    "atime_now mtime_now through_handle grow_only keep_tail",
    **_FILE,
    **dict.fromkeys(("mode", "uid", "gid", "flags"), SMALL | None),
    **dict.fromkeys(("size_bytes", "atime_ns", "mtime_ns"), SIGNED | None),
    keep=KEEP,
)
_classify(ops.SetXattr, **_FILE, name=bytes, value=bytes, flags=SMALL, expects=bytes | None)
_classify(ops.RemoveXattr, **_FILE, name=bytes)
_classify(
    ops.SetClass, **_FILE, storage_class=SMALL, first_index=_up_to(0), home_class=None, like=INODE
)
_classify(ops.SetContents, **_FILE, **_CONTENTS, size_bytes=NUMBER, writes=_up_to(1 << 24))
_classify(
    ops.CommitWrite,
    "open_ended",
    **_FILE,
    end_bytes=NUMBER,
    mtime_ns=SIGNED | None,
    written_ns=SIGNED | None,
    cuts=_many(NUMBER),
    written=_many(HANDLE),
    blocks=_many(NUMBER),
    taken=_many(_group(NUMBER, HANDLE, bytes)),
)
_classify(
    ops.AllocateChunks,
    inode=INODE,
    first_index=NUMBER,
    count=_up_to(1),
    avoid=SERVERS,
    replicas=_many(SERVERS, 1),
    wanted=SMALL,
    first_handle=HANDLE,
    key_class=NUMBER,
)
_classify(
    ops.DropReplicas, inode=INODE, index=NUMBER, handle=HANDLE, version=NUMBER, failed=SERVERS
)
_classify(
    ops.CloneChunks, **_FILE, target=INODE, first=NUMBER, at=NUMBER, count=SMALL, end_bytes=NUMBER
)
_classify(
    ops.ReplaceChunk,
    inode=INODE,
    index=NUMBER,
    old_handle=HANDLE,
    generation=NUMBER,
    handle=HANDLE,
    servers=SERVERS,
    wanted=SMALL,
    blocks=SMALL,
    bases=_many(_group(HANDLE, bytes), 256),
    caller=CALLER | None,
    end_bytes=NUMBER,
    mtime_ns=SIGNED | None,
    written_ns=SIGNED | None,
    key_class=NUMBER,
    contents_version=NUMBER,
)
_classify(
    ops.TakeRoom,
    "back",
    quota=INODE,
    **dict.fromkeys(("files", "bytes", "more_files", "more_bytes"), NUMBER),
)
_NUMBERED = _classify(
    metadata.Numbered,
    sequence=SEQUENCE,
    operation=reduce(or_, (_TWINS[one] for one in get_args(ops.Operation) if one in _TWINS)),
    forgotten=_many(INODE, 16),
    number=INODE,
    at_ns=MOMENT,
)
# The operations of a `Submit` are checked one by one, since each has its own answer.
_SEQUENCE_ONLY = msgspec.defstruct(
    "Numbered",
    [("sequence", SEQUENCE)],
    tag=metadata.Numbered.__struct_config__.tag,
    array_like=True,
)
_classify(
    metadata.Submit, session=SESSION, answered_below=SEQUENCE, operations=_many(_SEQUENCE_ONLY)
)
_classify(
    metadata.SubmitDone, session=SESSION, answered_below=SEQUENCE, operations=_many(_NUMBERED, 8192)
)
_classify(metadata.TakeInodes, session=SESSION, count=SMALL)
_classify(metadata.TakeChunks, session=SESSION, count=SMALL, avoid=SERVERS)
_classify(metadata.MoveAway, handle=HANDLE, servers=SERVERS)

# -- sessions, leases and locks

_LOCK = _classify(locks.Lock, "exclusive", kind=SMALL, owner=int, start=int, end=int, pid=int)
_FILE_LOCKS = _many(_classify(locks.FileLocks, "kept", inode=INODE, held=_many(_LOCK)), 65536)
_classify(
    locks.ChangeLocks,
    "waits asks keeps",
    session=SESSION,
    inode=INODE,
    number=NUMBER,
    held=_many(_LOCK),
    waiting=_many(_LOCK, 4096),
    wanted=_LOCK | None,
    waited_ms=NUMBER,
)
_classify(locks.InheritLocks, session=SESSION, predecessor=SESSION, locks=_FILE_LOCKS)
# The handlers of these two check whose the predecessors are.
_PREDECESSOR = _classify(
    remains.Predecessor, session=NUMBER, following=SEQUENCE, unanswered=_many(SEQUENCE, 65536)
)
_classify(remains.Inherit, session=SESSION, predecessors=_many(_PREDECESSOR, 64), locks=_FILE_LOCKS)
_classify(remains.DropRemains, predecessors=_many(NUMBER, 64))
_classify(GetMasters, zone=str)
_classify(metadata.OpenSession, client=str, release=msgspec.Raw, born_ns=NUMBER)
_classify(metadata.CloseSession, session=SESSION)
_classify(
    metadata.RegisterOpens,
    "follows_sizes lacks_lanes lacks_root lacks_host_pids replays",
    session=SESSION,
    inodes=_many(INODE),
    introduces=NUMBER,
    cleaned=NUMBER,
    owned=SMALL,
    locks=_FILE_LOCKS,
    release=msgspec.Raw,
    proofs=msgspec.Raw,  # only compared with those of the inodes that it claims
    shards_version=NUMBER,
    unreached=_many(SMALL, NAMED_MAX),
    rescue_folders=_many(Annotated[str, Meta(max_length=1024)], metadata.RESCUE_FOLDERS_MAX),
)
_classify(metadata.OpenInode, session=SESSION, inode=INODE)
_classify(metadata.CloseInode, session=SESSION, inode=INODE)
_classify(
    rows.ReturnLeases,
    "owns_nothing",
    session=SESSION,
    inodes=_many(INODE),
    disowned=_many(INODE),
    opens=_many(INODE),
    clean_tails=msgspec.Raw,  # only those of the inodes that it owns are looked up
)
_classify(metadata.ReportAccess, session=SESSION, accesses=_many(SIGNED))  # every third is an inode
_classify(ReportUse, session=SESSION, inodes=_many(INODE))
_NEW_SIZE = _classify(sizes.NewSize, "truncated", inode=INODE, size_bytes=NUMBER)
_classify(sizes.AnnounceSize, session=SESSION, size=_NEW_SIZE)

# -- reads

_WANTED = _classify(
    rows.Wanted,
    "xattrs neighbours own contents by_name along location waits",
    inode=INODE,
    names=_many(NAME, 64),
    listing=SMALL,
    after_cookie=NUMBER,
    after_name=NAME,
    following=SMALL,
    since_cookie=NUMBER,
)
_classify(rows.GetRows, session=SESSION, wanted=_many(_WANTED, 4096), waited_ms=NUMBER)
_classify(metadata.GetChunks, "skips_hole", inode=INODE, first_index=NUMBER, count=NUMBER)
_classify(metadata.StatFs, inode=INODE)
_classify(PinVersion, session=SESSION, inode=INODE)

# -- history

_TRASH = {"directory": INODE, "caller": CALLER}
_classify(
    CreateSnapshot, token=NUMBER, name=NAME, rewinds_to=NUMBER | None, person=SMALL, session=NUMBER
)
_classify(ListSnapshots, before=NUMBER)
_classify(FindErased, inodes=_many(NUMBER, FOUND_MAX))  # an erased inode is in no volume
_classify(
    trash.ListLost,
    "evicted moved with_attributes",
    **_TRASH,
    name=NAME | None,
    after=NAME,
    below=INODE,
    since_ns=MOMENT,
    place=INODE,
    above_ns=MOMENT,
)
_classify(trash.ListEmptied, **_TRASH, after=NAME, above_ns=MOMENT)
_classify(
    trash.JudgePast,
    **_TRASH,
    inode=INODE,
    mode=SMALL,
    uid=SMALL,
    name=NAME,
    since_ns=MOMENT,
    top=NUMBER,
)
_classify(trash.FindLosses, top=INODE, after=NUMBER)
_classify(trash.ShowLost, **_TRASH, name=NAME, id=NUMBER, above_ns=MOMENT)
_classify(trash.GetKeep, directory=INODE)
_classify(
    trash.BringBack,
    "replaces only_top in_place",
    **_TRASH,
    name=NAME,
    id=NUMBER,
    to_directory=INODE,
    to_name=NAME,
    inode=NUMBER,  # only compared with what the name leads to
    lost_ns=MOMENT,
    keep=KEEP,
    below=INODE,
    since_ns=MOMENT,
    above_ns=MOMENT,
)
_STEP = _classify(
    trash.RestoreStep,
    directory=INODE,
    name=NAME,
    tree=_many(SIGNED, 16),
    source=INODE,
    only=NAME,
    phase=SMALL,
    after=NAME,
    to_explain=_many(NAME, 1024),
)
_HINT = _classify(trash.NameHint, name=NAME, ending=NAME, companions=_many(NAME, 16))
_classify(
    trash.RestorePage,
    "removed_only",
    step=_STEP,
    hints=_many(_HINT, 1024) | None,
    caller=CALLER,
    since_ns=MOMENT,
    earliest_ns=MOMENT,
    asked_ns=MOMENT,
    above_ns=MOMENT,
)

_REWOUND = _many(INODE, rewind.FILES_MAX)
_classify(
    rewind.ListDifferences,
    top=INODE,
    caller=CALLER,
    older=SEQUENCE,
    newer=SEQUENCE,
    holder=SEQUENCE,
    after=Annotated[bytes, Meta(max_length=NAME_MAX_BYTES + 64)],
    files=_REWOUND,  # only their names below `top` are answered
)
_classify(rewind.TraceFiles, top=INODE, caller=CALLER, snapshot=SEQUENCE, inodes=_REWOUND)
_classify(rewind.CompareFiles, pairs=_many(_group(INODE, INODE), rewind.FILES_MAX))
_classify(rewind.CheckGrowth, growth=_many(_group(INODE, SIGNED, SIGNED), 4096))
_classify(rewind.FindWriters, "with_readers", inodes=_REWOUND)


def check(message: Message) -> None:
    """Raise ENAMETOOLONG or EINVAL unless all fields are within their bounds."""
    try:
        _decoder(type(message)).decode(encode(message))
    except msgspec.ValidationError as error:
        is_name = f"`bytes` of length <= {NAME_MAX_BYTES}" in str(error)
        number = errno.ENAMETOOLONG if is_name else errno.EINVAL
        raise Failure(Code.ERRNO, f"{type(message).__name__}: {error}", errno=number) from None


@cache
def _decoder(message: type[Message]) -> msgspec.msgpack.Decoder[Any]:
    return msgspec.msgpack.Decoder(_TWINS[message])
