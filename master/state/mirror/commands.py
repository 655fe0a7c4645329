"""The commands of the log for mirroring. Wire ids 640 to 649. All answer Done, or Refused.

`StageRows` and `StageExtent` are in `dfs.messages.mirror`.
"""

from dfs.messages.mirror import Site
from dfs.net.rpc.codec import Message


class PutSite(Message, tag=640):
    """Replace the site's record if it still is `before`. `jump` inode numbers are left out."""

    before: Site
    after: Site
    jump: int = 0


class Marked(Message, tag=641):
    """The record of a mark. `lineage` and `settings`, a digest, are those when it was taken."""

    token: int
    lineage: int
    settings: bytes


class PutMark(Message, tag=642):
    """Make a durable snapshot a mark, or with None no longer. A nameless one is removed then."""

    number: int
    marked: Marked | None


class PutReceived(Message, tag=643):
    """The snapshot is one of the source, which has removed it at that time; 0: it has not."""

    number: int
    removed_ns: int


class BeginLanding(Message, tag=644):
    """The complete round with that number begins to land, as by `LandRows`."""

    round: int
    limit: int


class LandRows(Message, tag=645):
    """Land up to `limit` rows. The landing ends with the last.

    No staged row is left before the position `start`. That only saves the scan over deleted
    records, so a release that does not know the field comes to the same state.
    """

    limit: int
    start: bytes = b""


class SweepStaged(Message, tag=646):
    """Drop up to `limit` staged rows of the rounds before that one."""

    below: int
    limit: int
