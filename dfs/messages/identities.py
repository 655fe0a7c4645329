"""The identities of files. Wire ids 780 to 789.

An identity is a number that stays with a file when a save, or a move that copies, gives it another
inode. The inode that has it now is its *holder*. `master.state.identities` has the rules. The
requests that change something are also commands of the log, and can be repeated.
"""

from dfs.net.rpc.codec import Message

OTHER_SHARD = 0  # in place of an inode


class FileIdentity(Message, tag=780):
    """An identity, which exists since `since_ns`. `number` is 0 if there is none.

    `holder` may be in the trash, and is 0 if it is gone. `directory` last had its name.
    """

    number: int = 0
    holder: int = 0
    directory: int = 0
    since_ns: int = 0


class FileIdentities(Message, tag=781):
    """One identity for each inode of the request."""

    identities: tuple[FileIdentity, ...]


class AssignIdentity(Message, tag=782):
    """Give an inode in that directory an identity, unless it holds one. Answers `FileIdentity`."""

    inode: int
    directory: int


class GetIdentities(Message, tag=783):
    """Of which files are these inodes present or earlier versions? Answers `FileIdentities`.

    An inode may be that of a snapshot.
    """

    inodes: tuple[int, ...]


class GetHolder(Message, tag=784):
    """Which inode holds this identity? Answers `FileIdentity`."""

    number: int


class PassIdentity(Message, tag=785):
    """Make `identity.holder` the holder, unless it holds another identity. Answers Done."""

    identity: FileIdentity


class ExpectCopyMove(Message, tag=786):
    """User `uid` is about to move `source` to that name by copying and removing. Answers Done.

    The `directory` may be `OTHER_SHARD`, without a name. So may the `source`, if it is another file
    than the one that it replaces.
    """

    source: int
    directory: int
    name: bytes
    uid: int
