"""What masters measure of each other. Wire ids 1620 to 1639."""

from dfs.net.rpc.codec import Message


class ProbeMaster(Message, tag=1620):
    """Has padding as its payload. The answer is `Done`, with the same payload."""


class ServiceTime(Message, tag=1621):
    """How long a disk or a peer has taken in the latest rounds of measuring."""

    mean_s: float = 0.0
    repeated_s: float = 0.0  # several rounds were at least so slow; 0 unless they were too slow


class MasterReport(Message, tag=1622):
    """One master's measurements. It travels in Raft's `alive` messages."""

    flush: ServiceTime | None = None
    probes: tuple[tuple[int, ServiceTime], ...] = ()  # by the id of the master that has answered
    has_doubts: bool = False  # something was too slow, so all masters should measure more often
    is_busy: bool = False  # its own work delays its event loop
    doubts_answers: bool = False  # not only its own flushes are the reason for `has_doubts`
