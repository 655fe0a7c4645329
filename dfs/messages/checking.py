"""`dfs fsck`: what an operator asks the leader, and what the check finds. Wire ids 195 to 199.

The command line draws a random number for its check, starts it (`StartCheck`), and follows it
(`FollowCheck`) until it is finished. The leader stops a check that nobody follows any more. A check
exists only in the memory of one leader. NO_SESSION means that this leader does not know the check;
the command then starts it again. All these requests may be repeated.
"""

import enum

from dfs.net.rpc.codec import Message


class Severity(enum.IntEnum):
    """The consequence of a finding for the cluster. The highest one decides the exit code."""

    NOTE = 0  # for information; nothing is wrong
    UNCHECKED = 1  # could not be checked
    REDUNDANCY = 2  # readable, but a further loss may destroy data, or leftovers exist
    METADATA = 3  # the metadata are inconsistent
    DATA = 4  # some data cannot be read now, or is lost


class StartCheck(Message, tag=195):
    """Start the check of that number. Answers Done; UNAVAILABLE while another one runs.

    `deep`: chunkservers read and verify every replica. `inode`: only findings about that file, or
    that directory and everything below it, are reported; 0 for all.
    """

    check: int
    deep: bool = False
    inode: int = 0


class FollowCheck(Message, tag=196):
    """Answers CheckProgress, with the findings above the number `after`, once there is progress."""

    check: int
    after: int = 0


class Finding(Message, tag=198):
    """One problem that the check has found.

    `kind` is a fixed word for programs, `text` a sentence. `path` is one name of the file, or "".
    `offset` and `length_bytes` are the affected range (length 0: the whole file). `mend` says how
    `MendFindings` would repair it, or is "" if it cannot be repaired without loss. `saved` is the
    record that the repair removes, as it is stored: key and value in msgpack.
    """

    number: int
    kind: str
    severity: int  # a Severity
    text: str
    path: bytes = b""
    inode: int = 0
    offset: int = 0
    length_bytes: int = 0
    handle: int = 0
    server: int = 0
    mend: str = ""
    saved: bytes = b""


class CheckProgress(Message, tag=197):
    """The progress of a check: `done` of `total` items of this phase (total 0: unknown).

    `finished`: no more findings follow. `problem` says why a check ended early. The counts are the
    numbers of inodes, chunks and replicas checked.
    """

    phase: str
    done: int
    total: int
    findings: tuple[Finding, ...]
    finished: bool
    problem: str = ""
    inodes: int = 0
    chunks: int = 0
    replicas: int = 0


class MendFindings(Message, tag=199):
    """Repair these findings of a finished check, if they say how.

    A check can do this once. Answers Done.

    FollowCheck shows the progress, in the phase "mending". Problems that could not be repaired come
    as findings of the kind not-mended. Another check shows the result.
    """

    check: int
    numbers: tuple[int, ...]
