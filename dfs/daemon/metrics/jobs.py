"""The metrics of a process's periodic jobs (`dfs.tasks.periodic`)."""

from collections.abc import Iterator, Sequence

from prometheus_client.core import Metric

from dfs.daemon.metrics.families import counter, gauge
from dfs.tasks.periodic import Periodic

LABELS = ("name",)  # Prometheus has its own label `job`


class JobMetrics:
    def __init__(self, jobs: Sequence[Periodic]) -> None:
        self._jobs = jobs

    def collect(self) -> Iterator[Metric]:
        yield counter(
            "dfs_process_job_failures",
            "Passes of a periodic job that have failed.",
            {job.name: job.failures for job in self._jobs},
            LABELS,
        )
        yield gauge(
            "dfs_process_job_failing",
            "1 if its last pass has failed.",
            {job.name: int(bool(job.problem)) for job in self._jobs},
            LABELS,
        )
        yield gauge(
            "dfs_process_job_last_success_timestamp_seconds",
            "When a pass has last succeeded; 0 before the first.",
            {job.name: job.last_success_ns / 1e9 for job in self._jobs},
            LABELS,
        )
