"""What a server knows of the next links of its chains: how much they have to do, and which failed.

Invariant: a request waits only for requests that have fewer links ahead, or for earlier ones with
as many. So each length of the remaining chain has its own window. With one window for each link,
the chains A-B-C, B-C-A and C-A-B could fill them all, and wait for each other for ever.
"""

from collections.abc import Sequence

from chunkserver.writes.chain import Window, blame
from dfs.config import Rpc
from dfs.errors import Code, Failure

_NOT_TRIED = "it failed while this request waited"


class NextLinks:
    """The links of one server, by their addresses."""

    def __init__(self, limits: Rpc) -> None:
        self._limits = limits
        self._windows: dict[tuple[str, int], Window] = {}
        self.broken_at: dict[str, float] = {}  # when it failed last, until it answers again

    def window(self, chain: Sequence[str]) -> Window:
        """Return the window for requests that still have to pass these links."""
        key = chain[0], len(chain)
        if key not in self._windows:
            # A quarter, a quarter, an eighth and so on: together less than the connection takes.
            divisor = 2 ** max(2, len(chain))
            requests = max(1, self._limits.max_in_flight // divisor)
            self._windows[key] = Window(requests, self._limits.max_request_bytes // divisor)
        return self._windows[key]

    def must_not_have_failed(self, link: str, *, since: float) -> None:
        """Raise Failure, so that requests which have waited for a dead link do not each try it."""
        if self.broken_at.get(link, since) > since:
            raise Failure(Code.CONNECTION_LOST, _NOT_TRIED)

    def blame(self, error: Failure, link: str, now: float) -> Failure:
        """As `chain.blame`. Only a request that has tried the link counts against it."""
        blamed = blame(error, link)
        is_broken = blamed.code is Code.CHAIN_BROKEN and blamed.detail == link
        if is_broken and error.message != _NOT_TRIED:
            self.broken_at[link] = now
        return blamed
