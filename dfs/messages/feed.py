"""The feed of changes, for search, indexes and copies elsewhere. Wire ids 270 to 274.

`master.state.activity.feed` has the records behind it.
"""

from dfs.messages.common import Attributes
from dfs.net.rpc.codec import Message

WAIT_S = 1.0  # the longest wait; half of the time after which a client gives up an attempt


class GetChanges(Message, tag=270):
    """What has changed after `number`? Answers `Changed`. Only for root.

    `feed` names the feed to which the number belongs. With 0, the answer has no changes, and says
    where to begin; the feed is turned on if it is off. Raises STALE_VERSION if that feed is over,
    or if the record of a removal has been purged since. Then the reader has to look at everything
    anew.

    `waits`: the answer is delayed for up to `WAIT_S`, until there is a change after `number`, and
    until the leader's next round for waiting readers. `locates` asks for `Changed.names`, and has
    the index of names made.
    """

    feed: int = 0
    number: int = 0
    waits: bool = False
    locates: bool = False


class ChangedName(Message, tag=271):
    """A name that leads to an inode now, or that is gone.

    `inode` is then the one that it led to. Without a name it is an inode that has changed or is
    gone. `attributes` are those of an inode that exists. `entries` counts the names in it, if it is
    a directory. `gone_ns` is when a name went; 0 from leaders before 0.20.0.
    """

    directory: int
    name: bytes
    inode: int
    gone: bool
    attributes: Attributes | None = None
    entries: int = 0
    gone_ns: int = 0


class Changed(Message, tag=272):
    """Changes in order. `number` is the last one, from which the next request goes on.

    Without `has_more` the reader has all changes up to the moment of this answer.

    `names` are all names of the changed inodes, and of all directories above the changes. None: the
    leader cannot say. `repairs` counts the repairs of fsck that may have taken something away.
    """

    feed: int
    number: int
    changes: tuple[ChangedName, ...] = ()
    has_more: bool = False
    names: tuple[ChangedName, ...] | None = None
    repairs: int = 0


class TurnFeedOff(Message, tag=273):
    """End the feed, and what it costs. Answers Done."""
