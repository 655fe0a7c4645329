"""How much a mount may accept without knowing that the cluster has space for it: rule J15.

Other clients report errors when a file is closed, so their credit has no end.
"""

import math
from collections.abc import Iterator
from contextlib import contextmanager

from dfs.client.file.budget import ByteBudget


class WriteCredit:
    """The credit of one client. `budget` has its data that is not on the replicas yet."""

    def __init__(self, budget: ByteBudget) -> None:
        self._budget = budget
        self._left_bytes = math.inf
        self._stuck = 0  # messages of accepted data that wait for space

    @property
    def left_bytes(self) -> float:
        return 0 if self._stuck else self._left_bytes

    @property
    def is_stuck(self) -> bool:
        """Whether accepted data waits for space."""
        return self._stuck > 0

    def renew(self, credit_bytes: int | None) -> None:
        """Take the credit of a heartbeat. None comes from a leader that knows of no credits."""
        unsent_bytes = self._budget.taken_bytes
        self._left_bytes = math.inf if credit_bytes is None else max(0, credit_bytes - unsent_bytes)

    def spend(self, size_bytes: int) -> None:
        self._left_bytes = max(0, self._left_bytes - size_bytes)

    @contextmanager
    def stuck(self) -> Iterator[None]:
        """Accepted data waits for space. It must not keep writers from getting their answer."""
        self._stuck += 1
        self._budget.suspend(True)
        try:
            yield
        finally:
            self._stuck -= 1
            self._budget.suspend(self._stuck > 0)
