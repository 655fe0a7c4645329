"""What the indexer and the service need of an engine. All methods block.

An index has one `Document` for each inode, and the indexer's progress as that of inode 0. Its
magic and version are `FORMAT`: an index of another format is built anew.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple, Protocol

from dfs.gateway.search.words import Term

FORMAT = "dfs-search-3"
PROGRESS = 0


class Document(NamedTuple):
    """`labels`, `name` and `text` are tokens with spaces between. `stored` is only kept.

    So is `long_text`: all of the contents, if `stored` has only their start. Hits do not carry it.
    `mtime_ns` orders the hits, and may be the time of arrival. `modified_ns` is the file's own.
    """

    inode: int
    stored: str
    labels: str = ""
    name: str = ""
    text: str = ""
    mtime_ns: int = 0
    long_text: str = ""
    size_bytes: int = 0
    modified_ns: int = 0


class Range(NamedTuple):
    """A document's `inode`, `size_bytes` or `modified_ns` is within these inclusive limits."""

    field: str
    least: int
    most: int = 2**63 - 1


class Query(NamedTuple):
    """All `terms` are in the `field`, and the document has all `labels`.

    It also fits one of the `choices`, by having a label from each of its lists.
    """

    field: str
    terms: Sequence[Term]
    labels: Sequence[str]
    choices: Sequence[Sequence[Sequence[str]]]
    since_ns: int | None
    offset: int
    limit: int
    ranges: Sequence[Range] = ()
    by_inode: bool = False


class Engine(Protocol):
    """An index. Methods raise Failure. One thread changes it, while others may search."""

    name: str
    keeps_removed_s: float  # a purge may spare what was removed so recently

    def open(self) -> str:
        """Make the index if it is missing. Returns `stored` of `PROGRESS`; "" if there is none."""
        ...

    def clear(self) -> None: ...

    def change(self, labels: Sequence[str], gone: Sequence[int], new: Sequence[Document]) -> None:
        """Remove what has one of the labels, and these inodes. Then add or replace documents.

        The last one is durable only if all the rest is.
        """
        ...

    def search(self, query: Query) -> list[tuple[int, str]]:
        """Return inode and `stored` of the hits, the newest first, or else the lowest inode."""
        ...

    def each(self, label: str) -> Iterator[tuple[int, str]]:
        """Yield inode and `stored` of all documents with that label."""
        ...

    def long_text(self, inode: int) -> str:
        """Return that field of a document; "" if it is gone."""
        ...

    def purge(self) -> Iterator[bool]:
        """Take what was removed or replaced so far out of the engine's files, in short steps.

        `change` may be called between them. A step yields whether the next can follow at once.
        """
        ...

    def count(self) -> int: ...
