"""Deletes bodies that no pack needs from outside buckets, after a grace period.

The grace period counts from when this leader first sees a record and no job writes the body. So no
clock matters, readers have time to learn the new place, and an upload that was given up has ended.
"""

import logging
from collections.abc import Container
from itertools import islice

from dfs.errors import Failure
from dfs.messages.classes import Remaining
from dfs.messages.packs import DeleteBodies
from master.packs.jobs import Jobs
from master.periodic import polling
from master.shared import Shared
from master.state.packs import leftovers, pack_rows
from master.state.packs.pack_commands import ForgetObjects

log = logging.getLogger(__name__)

SEEN_MAX = 16_384  # records of one bucket whose grace periods run at a time
LOOK_TIMES = 4  # looks within a grace period


class ObjectDeletions:
    """A task of the leader."""

    def __init__(self, shared: Shared, jobs: Jobs) -> None:
        self._env, self._tables, self._limits = shared.env, shared.tables, shared.limits
        self._jobs = jobs
        self._seen: dict[str, dict[int, float]] = {}  # by bucket and body: since when
        self.problems: dict[str, str] = {}  # by bucket: why its last deletion has failed
        self.job = polling(shared.env, "bucket-deletions", self._visit_buckets, self._interval_s)

    async def run(self) -> None:
        """Look at each bucket in turn, until cancelled."""
        await self.job.run()

    def _interval_s(self) -> float:
        return max(self._limits.reap_interval_s, self._limits.deletion_grace_s / LOOK_TIMES)

    async def _visit_buckets(self) -> None:
        bucket = ""
        problems = {}
        while bucket := pack_rows.next_bucket(self._tables, bucket):
            try:
                await self._delete_due(bucket)
            except Failure as error:
                text = "%s: deletions in bucket %s wait: %s"
                log.info(text, self._env.name, bucket, error.message)
                problems[bucket] = error.message
        self.problems = problems

    def remaining(self, spared: Container[str], below: int) -> Remaining:
        """Return the bodies below a number that wait for deletion, except in `spared` buckets."""
        count, problem, bucket = 0, "", ""
        while bucket := pack_rows.next_bucket(self._tables, bucket):
            numbers = pack_rows.unneeded_in(
                self._tables, bucket, leftovers.held_below(self._tables)
            )
            waiting = sum(number < below for number in islice(numbers, SEEN_MAX))
            if waiting and bucket not in spared:
                count += waiting
                problem = problem or self.problems.get(bucket, "")
        return Remaining(count, 0, below, problem and f"dead data cannot be deleted: {problem}")

    async def _delete_due(self, bucket: str) -> None:
        jobs, now, before = self._jobs, self._env.clock.monotonic(), self._seen.get(bucket, {})
        numbers = islice(
            pack_rows.unneeded_in(self._tables, bucket, leftovers.held_below(self._tables)),
            SEEN_MAX,
        )
        seen = {n: before.get(n, now) for n in numbers if not jobs.writes_object(bucket, n)}
        self._seen[bucket] = seen
        due = [n for n, since in seen.items() if now - since >= self._limits.deletion_grace_s]
        for at in range(0, len(due), self._limits.reap_batch):
            some = due[at : at + self._limits.reap_batch]
            still = tuple(n for n in some if pack_rows.is_unneeded(self._tables, bucket, n))
            if still and jobs.queue.may_work():
                await jobs.order(jobs.worker((bucket,)), DeleteBodies(bucket, still))
                await jobs.propose(ForgetObjects(bucket, still))
