"""Requests of operators about metadata dumps and the recovery of a cluster. Wire ids 190 to 194."""

from dfs.net.rpc.codec import Message


class FindDump(Message, tag=190):
    """Find a dump of the master: the first with a name after `after`. Answers DumpFile.

    With `make` the master starts a new dump instead and answers its name. That dump will contain
    everything that was committed before.
    """

    after: str
    make: bool = False


class DumpFile(Message, tag=191):
    """`name` is "" when there is no dump.

    If it is not `ready`, it is still being written, or damaged.

    `total_bytes` is its present length.
    """

    name: str
    applied_index: int = 0
    time_ns: int = 0
    total_bytes: int = 0
    ready: bool = False
    problem: str = ""  # why it cannot be used
    # In a search and with the first piece: the last file of changes after it, and the size of all.
    last_changes: str = ""
    changes_index: int = 0
    changes_time_ns: int = 0
    changes_bytes: int = 0


class FetchDump(Message, tag=192):
    """Get a piece of a dump.

    Answers DumpFile; the payload is the data, empty while it is not ready.

    Answers DISK, or the error that prevented the dump; CONFIG when no dump has that name (any
    more).
    """

    name: str
    offset: int


class GetRecovery(Message, tag=193):
    """Get the progress of a recovery (`master.chunks.disaster_recovery`); `finish` ends it.

    Answers RecoveryStatus.
    """

    finish: bool = False


class RecoveryStatus(Message, tag=194):
    """The progress of a recovery. `under_way` False: there is none (any more).

    `servers` has an entry for each registered chunkserver: its id, 1 once it has reported
    everything, the number of its replicas, of unknown replicas and of their bytes, and of replicas
    older than their chunk. `missing_chunks` is the number of chunks without any reported replica
    or readable pack. `missing` lists the first of them: (inode, index, handle).
    """

    under_way: bool
    source: str = ""  # a dump, or a single master
    since_ns: int = 0
    adopted: int = 0  # number of versions that were taken from replicas
    servers: tuple[tuple[int, ...], ...] = ()
    chunks: int = 0
    missing_chunks: int = 0
    missing: tuple[tuple[int, ...], ...] = ()
    damaged_snapshots: tuple[str, ...] = ()  # those that have such a chunk
    packed_chunks: int = 0
    incomplete_packs: int = 0  # those of which too few pieces were found to read them
    is_searching: bool = False  # for packs; `missing` may still shrink
    search_problem: str = ""
