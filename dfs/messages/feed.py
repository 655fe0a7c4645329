"""The feed of changes, for search, indexes and copies elsewhere. Wire ids 270 to 274.

`master.state.feed` has the records behind it.
"""

from __future__ import annotations

from dfs.messages.common import Attributes
from dfs.rpc.codec import Message


class GetChanges(Message, tag=270):
    """What has changed after `number`? Answers `Changed`. Only for root.

    `feed` names the feed to which the number belongs. With 0, the answer has no changes, and says
    where to begin; the feed is turned on if it is off. Raises STALE_VERSION if that feed is over,
    or if the record of a removal has been purged since. Then the reader has to look at everything
    anew.
    """

    feed: int = 0
    number: int = 0


class ChangedName(Message, tag=271):
    """A name that leads to an inode now, or that is gone.

    `inode` is then the one that it led to. Without a name it is an inode that has changed or is
    gone. `attributes` are those of an inode that exists. `entries` counts the names in it, if it is
    a directory.
    """

    directory: int
    name: bytes
    inode: int
    gone: bool
    attributes: Attributes | None = None
    entries: int = 0


class Changed(Message, tag=272):
    """Changes in order. `number` is the last one, from which the next request goes on.

    Without `has_more` the reader has all changes up to the moment of this answer.
    """

    feed: int
    number: int
    changes: tuple[ChangedName, ...] = ()
    has_more: bool = False


class TurnFeedOff(Message, tag=273):
    """End the feed, and what it costs. Answers Done."""
