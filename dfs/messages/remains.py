"""How a mount goes on after its session has ended (`docs/internals/replay.md`).

Wire ids 1950 to 1959, from level 22 on.
"""

from dfs.messages.locks import FileLocks
from dfs.net.rpc.codec import Message


class Predecessor(Message, tag=1950):
    """An earlier session of the same mount.

    `following` is the first sequence number that the mount has not used in it. `unanswered` are
    those that it has sent without getting an answer.
    """

    session: int
    following: int
    unanswered: tuple[int, ...] = ()


class Inherit(Message, tag=1951):
    """Take over the remains of the `predecessors`, and the `locks` that programs held in them.

    Answers `Inherited`, or OVERLOADED while one of them has not ended. ENOENT if one has left no
    remains. It can be repeated, also in a later session.
    """

    session: int
    predecessors: tuple[Predecessor, ...]
    locks: tuple[FileLocks, ...] = ()


class Inherited(Message, tag=1952):
    """`answers` has, for each predecessor, the encoded answers of those operations that were done.

    The session holds all locks now but those of the files in `lost_locks`. `reservations` are its
    parts of quotas: directory, files and bytes.
    """

    answers: tuple[dict[int, bytes], ...]
    lost_locks: tuple[int, ...]
    reservations: tuple[tuple[int, int, int], ...]


class DropRemains(Message, tag=1953):
    """The mount needs the remains of these sessions no more. Answers Done."""

    predecessors: tuple[int, ...]
