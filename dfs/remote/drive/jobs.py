"""Long work in the background: summing and transferring large files.

A job changes no tree and no name. It is asked for in every round until it has its result, which
that round then uses. So rounds stay short, and never overlap. A job that a round has not asked for
is no longer needed.
"""

from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass, field
from typing import Any

import trio

from dfs.errors import Failure


@dataclass(slots=True)
class _Job:
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    is_wanted: bool = True
    result: Any = None
    error: Failure | OSError | None = None


class Jobs:
    """Jobs of one kind, of which `most` may wait, run or have a result.

    `wake` is called when one has ended.
    """

    def __init__(
        self, nursery: trio.Nursery, at_once: int, most: int, wake: Callable[[], None]
    ) -> None:
        self._nursery, self._turns, self._wake = nursery, trio.Semaphore(at_once), wake
        self._jobs: dict[Hashable, _Job] = {}
        self._most = most

    def __len__(self) -> int:
        return len(self._jobs)

    def result[T](self, key: Hashable, work: Callable[[], Awaitable[T]]) -> T | None:
        """Return the result, or raise the error, once. Until then start the work; return None."""
        job = self._jobs.get(key)
        if job is None:
            if len(self._jobs) < self._most:
                self._jobs[key] = _Job()
                self._nursery.start_soon(self._run, self._jobs[key], work)
            return None
        job.is_wanted = True
        if job.result is not None or job.error is not None:
            del self._jobs[key]
        if job.error is not None:
            raise job.error
        result: T | None = job.result
        return result

    def drop_unwanted(self) -> list[Any]:
        """End the jobs that nobody has asked for since the last call. Returns their results."""
        results = []
        for key, job in list(self._jobs.items()):
            if not job.is_wanted:
                job.scope.cancel()
                del self._jobs[key]
                results += [] if job.result is None else [job.result]
                self._wake()  # another one may have been refused
            job.is_wanted = False
        return results

    async def _run(self, job: _Job, work: Callable[[], Awaitable[object]]) -> None:
        with job.scope:
            try:
                async with self._turns:
                    job.result = await work()
            except (Failure, OSError) as error:
                job.error = error
            self._wake()
