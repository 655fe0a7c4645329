"""Announcements of a file's new size to the mounts that have it open. Wire ids 480 to 482.

`docs/internals/leases.md` describes the protocol. It stores nothing. A client gets sizes only if it
has asked for them with `RegisterOpens.follows_sizes`.
"""

from dfs.net.rpc.codec import Message


class NewSize(Message, tag=480):
    """From the leader to a mount: the file has this size now. Answers `SizeTaken`.

    `truncated`: it may have been longer before.
    """

    inode: int
    size_bytes: int
    truncated: bool = False


class AnnounceSize(Message, tag=481):
    """From a client to the leader: pass this on to the other mounts that have the file open.

    Answers `SizeTaken` once all of them have answered, or have lost their leases. It may be
    repeated.
    """

    session: int
    size: NewSize


class SizeTaken(Message, tag=482):
    """`wants_more`: the next size has to be announced, too.

    Otherwise no announcement is needed until the file has changed its owner. `may_be_late`: nobody
    who wants more has to know of growth before the write returns.
    """

    wants_more: bool
    may_be_late: bool = False
