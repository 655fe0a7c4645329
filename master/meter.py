"""The leader's counters of clients' operations and of its own work, for `master.metrics`."""

from dfs.daemon.metrics.instruments import CountsByName, Timings
from dfs.messages.common import Refused
from dfs.messages.metadata import Answer
from dfs.messages.mirror import LinkReport
from dfs.messages.operations import Operation


class MasterMeter:
    """Counts operations by the name of their message, while this master leads."""

    def __init__(self) -> None:
        self.done = CountsByName()
        self.refused = CountsByName()
        self.recalls = Timings()  # from the recall until the client has invalidated the rows
        self.schedule_problem = ""  # why a scheduled snapshot that is due has failed
        self.packed_bytes = self.unpacked_bytes = 0  # of chunks
        self.rewritten_bytes = 0  # of new bodies
        self.rebuilt_pieces = 0
        self.copied_blocks = 0  # by clients, for copy-on-write
        self.link: LinkReport | None = None  # the last report of `dfs mirror run` to this leader
        self.link_at = 0.0  # monotonic: when it came, or when the leadership began

    def answered(self, operation: Operation, answer: Answer) -> None:
        """Count one answer."""
        counts = self.refused if isinstance(answer, Refused) else self.done
        counts[type(operation).__name__] += 1
