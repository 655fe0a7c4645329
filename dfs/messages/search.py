"""Search. Wire ids 680 to 689.

A search process reports to the leader, where gateways and commands find its address.
"""

from dfs.messages.common import Credentials
from dfs.net.rpc.codec import Message

REPORT_S, SILENT_S = 1.0, 10.0


class SearchReport(Message, tag=680):
    """From a search process to the leader. Answers Done.

    `is_whole`: it has been through all folders. `waiting` files are known and not yet indexed.
    """

    address: str
    engine: str
    is_whole: bool = False
    documents: int = 0
    waiting: int = 0
    problem: str = ""
    cleaned: int = 0  # the last cleaning of erasures for which its index has been purged


class GetSearch(Message, tag=681):
    """Answers `SearchStatus`."""


class SearchStatus(Message, tag=682):
    """The processes that report, the most useful first. `is_missed`: one did, and none does."""

    reports: tuple[SearchReport, ...] = ()
    is_missed: bool = False


class ExpectSearch(Message, tag=683):
    """To the leader, and a command of the log: whether a search process should run."""

    is_expected: bool


class Reach(Message, tag=684):
    """A folder or file from which a person reaches down, with the permissions of `caller`."""

    top: int
    caller: Credentials


class Search(Message, tag=685):
    """To a search process. Answers `Hits`: candidates, which the asker has to check.

    `kind`, `since_ns` and `uid` narrow it down. `in_text`: look in contents instead of names.
    """

    words: str
    reaches: tuple[Reach, ...]
    in_text: bool = False
    kind: str = ""
    since_ns: int | None = None
    uid: int | None = None
    offset: int = 0
    limit: int = 100


class Hit(Message, tag=686):
    """A file as it was indexed, with one of its names, and its text around the first word."""

    inode: int
    folder: int
    name: bytes
    data_version: int
    ctime_ns: int
    snippet: str = ""


class Hits(Message, tag=687):
    """The newest first. `is_whole` is as in `SearchReport`."""

    hits: tuple[Hit, ...]
    is_whole: bool = True


class SearchExactly(Message, tag=688):
    """To a search process. Answers `Candidates` with inodes above `after`.

    Of `search`, the fields `in_text`, `since_ns` and `offset` are not used. `labels` stand for tags
    and metadata (`dfs.gateway.search.tags`). The ranges include both ends.
    """

    search: Search
    after: int = 0
    labels: tuple[str, ...] = ()
    sizes: tuple[int, int] | None = None
    times_ns: tuple[int, int] | None = None


class Candidates(Message, tag=689):
    """All hits up to the inode `scanned_to`, which is None if there are no more.

    `is_current`: the index lacks at most the changes of the last seconds.
    """

    by_name: tuple[Hit, ...]
    in_text: tuple[Hit, ...]
    scanned_to: int | None
    is_current: bool
