"""The counters of a mount's lanes, which `fuse.metrics` reads."""

from collections.abc import Callable

from dfs.client.lanes.carrier import Cause
from dfs.daemon.metrics.instruments import Timings


class LaneMeter:
    """`timings` gets the durations of answered reads."""

    def __init__(self, timings: Timings) -> None:
        self.timings = timings
        self.lanes = 0  # that are open
        self.reads = 0
        self.read_bytes = 0
        self.run_reads = 0
        self.returned_reads = {cause.name.lower(): 0 for cause in Cause}
        # Adds what the threads have counted, here and to each `ClientMeter`.
        self.update: Callable[[], None] = lambda: None
