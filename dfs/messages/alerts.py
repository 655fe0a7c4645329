"""Alerts about mass changes. Wire ids 1780 to 1789.

`master.history.mass_changes` raises them, and `master.state.activity.alerts` has their records.
"""

from dfs.net.rpc.codec import Message


class Alert(Message, tag=1780):
    """One user has damaged many files, as ransomware does. `session` has damaged the first one.

    It is a command of the log, too, which adds an alert. With a `number`, the command changes
    `folder`, `files`, `last_ns`, `folders` and `owners` of that one if it is still there. Answers
    Done.
    """

    number: int  # unique in its shard
    session: int
    client: str
    volume: int  # of the client's credential; 0: it has the cluster key
    uid: int
    folder: int  # the deepest directory above all files that were noticed
    files: int  # at least so many
    began_ns: int
    last_ns: int
    protected: int  # the number of the newest snapshot from before `began_ns`; 0: there was none
    taken: int = 0  # the number of the snapshot that was taken for it; 0: none yet
    # These two are stored empty, and filled in for clients if they are known.
    protected_name: bytes = b""
    path: bytes = b""  # only in the status of shard 0, and only for the cluster key
    folders: tuple[int, ...] = ()  # a few directories that together have the files
    owners: tuple[int, ...] = ()  # uids, of the first files
    # These are never stored.
    paths: tuple[bytes, ...] = ()  # of `folders`, under the same conditions as `path`
    too_new: tuple[int, ...] = ()  # those of `folders` that the protected snapshot lacks
    is_audited: bool = False  # the audit trail has the whole change


class ListAlerts(Message, tag=1781):
    """Answers `Alerts`."""


class Alerts(Message, tag=1782):
    """The open alerts of a shard, the oldest first."""

    alerts: tuple[Alert, ...]


class DismissAlert(Message, tag=1783):
    """End an alert and its protection. Answers Done, also if it is gone already.

    It is a command of the log, too.
    """

    number: int
