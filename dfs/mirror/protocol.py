"""The messages between two sites. Wire ids 650 to 669. Only a mirror asks for more than `Hello`.

The link is `dfs.net.rpc` under the link key. Every answer is `Packed`. `NextMark` and `ReadRows` of
`dfs.messages.mirror` travel here, too. Both sides must know the same level (`dfs.rules.levels`).

Blocks are those of a chunk as a reader sees it, filled up with zeros to its full length. A chunk
that the source cannot read is answered with CORRUPT.
"""

from dfs.messages.audit import AuditSettings
from dfs.messages.classes import StorageClass
from dfs.messages.credentials import CredentialRecord, RetainedLimits
from dfs.messages.mirror import Depth, Role
from dfs.net.rpc.codec import Message
from dfs.rules.levels import Release

BLOCKS_AT_ONCE = 8
ANSWER_MAX_BYTES = 8 << 20


class Packed(Message, tag=650):
    """The payload is one zstd frame with the encoded answer."""


class Hello(Message, tag=651):
    """Answers `Greeting`; with `lists`, all of it. Raises CONFIG for another release."""

    release: Release
    lists: bool = False
    credentials: bool = False


class Greeting(Message, tag=652):
    """`classes`: number, name, and whether it is encrypted. `snapshots`: when people took them."""

    release: Release
    site: int
    role: Role
    lag_s: float
    problem: str = ""  # why a mirror stands still
    classes: tuple[tuple[int, str, bool], ...] = ()
    snapshots: tuple[int, ...] = ()
    level: int = 0  # of the cluster, which may be lower than that of the release
    definitions: tuple[StorageClass, ...] = ()  # of `classes`
    audit: AuditSettings | None = None
    # Of a mirror:
    is_paused: bool = False
    has_copy: bool = True
    lost_chunks: int = 0
    credentials: tuple[CredentialRecord, ...] = ()  # those of volumes, if they were asked for
    retained: RetainedLimits = ()  # with `credentials`
    has_all_volumes: bool = False  # as in `CredentialList`


class GetHashes(Message, tag=653):
    """Answers `Hashes`, of a mark's rows from a position on, with these numbers for its classes."""

    mark: int
    start: bytes
    depth: Depth
    classes: tuple[tuple[int, int], ...]


class Hashes(Message, tag=654):
    """The end of each of some adjacent ranges, with the digest of its rows and chunks."""

    ranges: tuple[tuple[bytes, bytes], ...]


class Place(Message, tag=655):
    """One chunk of a file at a mark."""

    mark: int
    inode: int
    index: int


class GetTable(Message, tag=656):
    """Answers `Table`."""

    place: Place


class Table(Message, tag=657):
    """The packed checksums of all blocks, and a bitmap of those that are no holes."""

    checksums: bytes
    with_data: bytes
    is_packed: bool = False


class GetBlocks(Message, tag=658):
    """Answers `Bytes`: at most `BLOCKS_AT_ONCE` blocks from `first` on."""

    place: Place
    first: int
    count: int


class GetDigest(Message, tag=659):
    """Answers `Bytes`: the SHA-256 of the blocks in this bitmap."""

    place: Place
    blocks: bytes


class Bytes(Message, tag=660):
    data: bytes
