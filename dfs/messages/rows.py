"""Rows of the namespace that clients cache, and the leases under which they stay valid.

Wire ids 90 to 97. `docs/internals/leases.md` describes the protocol.
"""

from msgspec import field

from dfs.messages.metadata import ChunkLocation
from dfs.net.rpc.codec import Message

ADDED_MAX = 4096  # names in one answer to `Wanted.since_cookie`
KEPT_NAMES_MAX = 65_536  # a larger directory sends none


class Wanted(Message, tag=90):
    """The rows that a client asks for: those of an inode, and perhaps more about it.

    The answer always has the inode's row, the target of a symbolic link, and extended attributes if
    there are few. `names`: look up these names in the directory, with the inodes to which they
    lead. `listing`: return at most that many of its names after `after_cookie`, with their inodes.
    `xattrs`: return all extended attributes. `neighbours`: more names of the directory may be
    added. `own`: the client wants to own the inode, to change its rows by itself. `contents`:
    return a small file's contents. `by_name`: the listing is in the byte order of the names and
    begins after `after_name`. `along`: the client would like these rows, but no lease of another
    client is recalled only for them; a listing then comes only with a lease. `location`: return the
    chunk of a file of up to `LOCATED_MAX_BYTES`, or of those that `names` lead to. `following`: add
    so many names that follow the first of `names` in the order of cookies, with the inodes that no
    other client owns. `since_cookie`: with a lease on the directory, add the names from this cookie
    on, without their inodes.

    `waits`, alone or with `own`: the rows are of no use without a lease, so the request waits in
    the inode's queue. An open file gets one also without a name, and above `max_leases`. An answer
    without a lease means that there is none to be had.
    """

    inode: int
    names: tuple[bytes, ...] = ()
    listing: int = 0
    after_cookie: int = 0
    xattrs: bool = False
    neighbours: bool = False
    own: bool = False
    contents: bool = False
    by_name: bool = False
    after_name: bytes = b""
    along: bool = False
    location: bool = False
    waits: bool = False
    following: int = 0
    since_cookie: int = 0


class GetRows(Message, tag=91):
    """Get rows, all from one moment. Answers `Rows`. `session` 0 gets no leases.

    `waited_ms`: for how long the client has been waiting in the file's queue, at any leader.
    """

    session: int
    wanted: tuple[Wanted, ...]
    waited_ms: int = 0


class InodeRows(Message, tag=92):
    """The rows of one inode. Values are those of `dfs.rules.namespace.records`.

    `leased`: the rows stay valid until a `Recall`. Otherwise they are valid only for this one
    request. `owned`: no other client has a lease, and the client may change the rows.

    `names` and `entries` are a directory's names and the values of their dentries, b"" for a name
    that does not exist. A listing is in the order of cookies. It has all names after
    `listed_after`, up to its last one, or if it `ends`, all names that follow. With `by_name` it is
    in the byte order of the names, and begins after `after_name`.

    `added` has all names whose cookies are at least `added_from`, and below `added_to`.
    """

    inode: int
    leased: bool
    row: bytes  # b"": the inode does not exist
    names: tuple[bytes, ...] = ()
    entries: tuple[bytes, ...] = ()
    listed: bool = False  # whether `names` is a listing
    listed_after: int = 0  # a cookie
    ends: bool = False
    target: bytes = b""  # of a symbolic link, as a record
    # Name and value in turn; None if they are too many to be sent without a request.
    xattrs: tuple[bytes, ...] | None = None
    owned: bool = False
    contents: bytes | None = None  # of a small file, as a record; None: not sent
    by_name: bool = False
    after_name: bytes = b""
    location: ChunkLocation | None = None  # of a file's only chunk, for reading; None: not sent
    added: tuple[bytes, ...] = ()
    added_from: int = 0
    added_to: int = 0  # 0: none are sent


class Rows(Message, tag=93):
    """The answer to `GetRows`: all requested rows, and perhaps neighbours.

    `only_user`: files that the client owns now, and that no other mount has open. It need not
    announce their sizes (`dfs.messages.sizes`). `proofs`: by inode, what a client with a credential
    shows a new leader for its ownership.

    Of the inodes that the client owns now, the `contended` ones keep changing hands, and those in
    `clean_tails` had no bytes beyond their end in that `data_version`. `repairs` changes when fsck
    may have given names back their old cookies.
    """

    inodes: tuple[InodeRows, ...]
    only_user: tuple[int, ...] = ()
    proofs: dict[int, bytes] = field(default_factory=dict)
    contended: tuple[int, ...] = ()
    clean_tails: dict[int, int] = field(default_factory=dict)
    repairs: int = 0


class Changing(Message, tag=94):
    """What the leader needs from a client's lease on an inode.

    The inode's row and these `names` of it are about to change; or another client will own the
    inode (`wholly`); or another client wants only to read it (`read`). In each case the client
    stops owning the inode, and its changes are committed before it answers.
    """

    inode: int
    names: tuple[bytes, ...] = ()
    wholly: bool = False
    read: bool = False


class Recall(Message, tag=95):
    """The leader asks a client to invalidate these rows. Answers `Recalled` once none is cached.

    `session` is the session that has the leases. A client that has given up that session answers
    NO_SESSION. Chunkservers then have to learn first that the session has ended.
    """

    changing: tuple[Changing, ...]
    session: int = 0


class Recalled(Message, tag=96):
    """`returned`: inodes on which the client has no lease any more.

    `opens`: those that it has open. `clean_tails`: as in `Rows`, of files that it has owned.
    """

    returned: tuple[int, ...] = ()
    opens: tuple[int, ...] = ()
    clean_tails: dict[int, int] = field(default_factory=dict)


class ReturnLeases(Message, tag=97):
    """The client gives these leases back.

    Answers Done; rows sent before that are no longer leased. The client keeps its leases on the
    inodes in `disowned`, but does not own them any more. With `owns_nothing` that holds for all.
    `opens` and `clean_tails` are as in `Recalled`, for an inode that the leader has called
    `contended`.
    """

    session: int
    inodes: tuple[int, ...]
    disowned: tuple[int, ...] = ()
    owns_nothing: bool = False
    opens: tuple[int, ...] = ()
    clean_tails: dict[int, int] = field(default_factory=dict)
