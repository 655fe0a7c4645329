"""The metrics of a gateway of either kind."""

from collections import defaultdict
from collections.abc import Iterator

from prometheus_client.core import Metric

from dfs.daemon.metrics.families import counter


class Meter:
    """Counts requests and their time by operation. The metrics' names begin with `prefix`."""

    def __init__(self, prefix: str) -> None:
        self._prefix = prefix
        self._answers: defaultdict[tuple[str, int], int] = defaultdict(int)
        self._seconds: defaultdict[str, float] = defaultdict(float)
        self.received_bytes = self.sent_bytes = 0

    def answered(self, operation: str, status: int, took_s: float) -> None:
        """Count one answer."""
        self._answers[operation, status] += 1
        self._seconds[operation] += took_s

    def collect(self) -> Iterator[Metric]:
        """The metrics in Prometheus's form."""
        prefix, seconds = self._prefix, self._seconds
        answers = {(name, str(status)): count for (name, status), count in self._answers.items()}
        yield counter(f"{prefix}_requests", "Requests answered.", answers, ("operation", "status"))
        about = "Time until their answers began."
        yield counter(f"{prefix}_request_seconds", about, seconds, ("operation",))
        yield counter(f"{prefix}_sent_bytes", "Of answers.", self.sent_bytes)
