"""Remembers the steps that have failed, why, and when each is tried again.

A step that finds a file changed is planned anew, and is another step then. So only a step that
fails twice is reported and delayed.
"""

import errno
import math
from collections.abc import Sequence
from typing import NamedTuple

from dfs.remote.crypt import marks
from dfs.remote.drive.nodes import Spot
from dfs.remote.drive.seams import Clock
from dfs.remote.drive.steps import MoveFile, Step, Wait
from dfs.remote.rest.errors import PROXY_LIMIT, TOO_LARGE_FOR_PROXY
from dfs.tasks import backoff

FIRST_DELAY_S, DELAY_MAX_S = 0.5, 300.0
ATTEMPTS_IF_STALE = 3  # of a step whose files may just have changed, before it is reported
STALE_CODES = "changed", "exists", "not_found", "not_yet", "replaced", "not_folder", "is_folder"
_STALE_ERRNOS = errno.ESTALE, errno.ENOENT, errno.EEXIST, errno.ENOTEMPTY, errno.ENOTDIR
LONG_NAME = "long_name"  # the code for a change that is not sent to an encrypted folder
_REASONS = {
    LONG_NAME: marks.TOO_LONG,
    marks.UNDECRYPTABLE: marks.DOES_NOT_DECRYPT,
    PROXY_LIMIT: TOO_LARGE_FOR_PROXY,
    "changed": "it keeps changing at the cluster",
    "exists": "something that you cannot see is in the way at the cluster, such as an upload",
    "forbidden": "you may not do that at the cluster",
    "quota": "it does not fit: the folder's quota is used up, or the cluster is full",
    "special": "S3 has encrypted it",
    "internal": "the cluster cannot read or write it; the log of the gateway says why",
}


class _Failed(NamedTuple):
    reason: str
    attempts: int
    is_lasting: bool
    due_s: float


def _spots_of(step: Step) -> tuple[Spot, ...]:
    """A file that both sides have moved waits where it was synced, at neither of its new names."""
    spots = step.at.spot, getattr(step, "to", step.at).spot
    return (*spots, step.home) if isinstance(step, MoveFile) else spots


class Outcomes:
    """The failures of the steps that are still planned."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._failed: dict[Step, _Failed] = {}

    def failed_here(self, step: Step, error: OSError) -> None:
        text = error.strerror or str(error)
        if error.errno == errno.EEXIST:
            text = "this file system takes its name for another one"
        self._fail(step, text[:1].lower() + text[1:], error.errno in _STALE_ERRNOS)

    def failed_there(self, step: Step, code: str, message: str = "") -> int:
        """Returns how often the step has failed."""
        reason = _REASONS.get(code) or f"the cluster has refused it: {message or code}"
        self._fail(step, reason, code in STALE_CODES)
        return self._failed[step].attempts

    def _fail(self, step: Step, reason: str, may_be_stale: bool) -> None:
        attempts = self._failed[step].attempts + 1 if step in self._failed else 1
        delays = attempts - 1 - may_be_stale
        delay_s = backoff.delay_s(delays + 1, first_s=FIRST_DELAY_S, most_s=DELAY_MAX_S)
        is_lasting = not may_be_stale or attempts >= ATTEMPTS_IF_STALE
        self._failed[step] = _Failed(
            reason, attempts, is_lasting, self._clock.monotonic() + delay_s
        )

    def keep_only(self, steps: Sequence[Step]) -> None:
        """After a failure the name is looked at again, and its step waits meanwhile."""
        if self._failed:
            planned, waiting = (
                set(steps),
                {step.at.spot for step in steps if isinstance(step, Wait)},
            )
            self._failed = {
                s: f
                for s, f in self._failed.items()
                if s in planned or not waiting.isdisjoint(_spots_of(s))
            }

    def retry_all(self) -> None:
        self._failed.clear()

    def is_due(self, step: Step) -> bool:
        failed = self._failed.get(step) if self._failed else None
        return failed is None or failed.due_s <= self._clock.monotonic()

    def reason(self, step: Step) -> str:
        """Return why a step fails for good, or ""."""
        failed = self._failed.get(step)
        return failed.reason if failed is not None and failed.is_lasting else ""

    def next_due(self) -> float:
        now = self._clock.monotonic()
        return min(
            (one.due_s for one in self._failed.values() if one.due_s > now), default=math.inf
        )
