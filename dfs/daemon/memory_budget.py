"""The budget for the memory that a gateway holds on behalf of its clients.

Connections, requests and jobs each have a `Claim`. Whatever a client can make larger is claimed
before it is held over an `await`: heads, bodies, pages of listings, documents, pieces of downloads,
answers. The sizes are estimates of what Python takes. A claim that does not fit raises
`OverloadedError`; nothing waits, so no task holds memory while it waits for more.

Large claims leave an eighth of the budget to small ones. Once half of it is in use, they are
granted only to owners who have less than an eighth. So one client cannot lock the others out.

The functions of this module work on the claim of the running task. Without one, as in commands,
they do nothing.

A gateway's caches of file data, inodes and documents are outside of the budget, and have limits of
their own. `tests/http/test_resident.py` compares the estimates with real gateways under load.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from dfs.config import Gateway
from dfs.errors import Code, Failure

SMALL_BYTES = 512 << 10  # of a whole claim
STEP_BYTES = 64 << 10  # reserved ahead, so that the small needs at the end of a change are met
SPARED_S = 5.0  # no large claim ends a connection that has been idle for less
ENTRY_BYTES = 800  # of one name with its attributes, besides the lengths of their texts


class OverloadedError(Failure):
    """The budget has no memory left for the request just now."""

    def __init__(self) -> None:
        super().__init__(Code.OVERLOADED, "the gateway's memory for requests is used up")


class Budget:
    """The claims of one gateway.

    `shed` may end a connection that has been idle for so many seconds. It returns whether it has.
    """

    def __init__(
        self,
        limit_bytes: int = Gateway.memory_bytes,
        shed: Callable[[float], bool] = lambda _: False,
    ) -> None:
        self.limit_bytes, self._shed = limit_bytes, shed
        self.used_bytes = 0
        self._owners: dict[str, int] = {}

    def grant(self, owner: str, size_bytes: int, *, is_small: bool) -> bool:
        """Reserve memory if the rules allow that."""
        limit, eighth = self.limit_bytes, self.limit_bytes // 8
        is_modest = is_small or self._owners.get(owner, 0) + size_bytes <= eighth
        most = limit if is_small else limit - eighth if is_modest else limit // 2
        while self.used_bytes + size_bytes > most:
            if not self._shed(0.0 if is_small else SPARED_S):
                return False
        self.count(owner, size_bytes)
        return True

    def count(self, owner: str, size_bytes: int) -> None:
        """Add to what an owner has, or subtract from it."""
        self.used_bytes += size_bytes
        if held := self._owners.pop(owner, 0) + size_bytes:
            self._owners[owner] = held


class Claim:
    """The memory of one connection, request or job. `owner` returns whose it is, as far as known.

    `free_bytes` are covered by another claim.
    """

    def __init__(
        self,
        budget: Budget,
        owner: Callable[[], str],
        free_bytes: int = 0,
        step_bytes: int = STEP_BYTES,
    ) -> None:
        self._step = step_bytes
        self.budget, self.owner, self._free = budget, owner, free_bytes
        self.held_bytes = self._reserved = 0
        self._counted_for = ""
        self.epoch = 0  # rises when all that was claimed is released
        self._peaks: dict[str, int] = {}

    def try_take(self, size_bytes: int) -> bool:
        """Claim more. Returns False if that does not fit."""
        needed = self.held_bytes + size_bytes - self._free
        if needed > self._reserved:
            budget, owner, wanted = self.budget, self.owner(), needed + self._step
            budget.count(self._counted_for, -self._reserved)  # a login may have been checked since
            budget.count(owner, self._reserved)
            self._counted_for, more = owner, wanted - self._reserved
            before = self._reserved
            if not budget.grant(owner, more, is_small=wanted <= SMALL_BYTES):
                return False
            if self._reserved != before:  # its own connection was shed
                budget.count(owner, -more)
                return False
            self._reserved = wanted
        self.held_bytes += size_bytes
        return True

    def try_keep(self, purpose: str, size_bytes: int) -> bool:
        """Claim memory that is used again and again: only its largest size counts."""
        more = size_bytes - self._peaks.get(purpose, 0)
        if more > 0:
            if not self.try_take(more):
                return False
            self._peaks[purpose] = size_bytes
        return True

    def give_back(self, size_bytes: int) -> None:
        """Release a part."""
        self.held_bytes = max(0, self.held_bytes - size_bytes)
        if not self._reserved:
            return
        needed = self.held_bytes - self._free
        wanted = min(self._reserved, needed + self._step if needed > 0 else 0)
        if wanted != self._reserved:
            self.budget.count(self._counted_for, wanted - self._reserved)
            self._reserved = wanted

    def release(self, but_bytes: int = 0) -> bool:
        """Release all, and claim so much in its place. Returns False if that does not fit."""
        self._peaks.clear()
        self.epoch += 1
        if but_bytes > self.held_bytes:
            return self.try_take(but_bytes - self.held_bytes)
        self.give_back(self.held_bytes - but_bytes)
        return True


_current: ContextVar[Claim | None] = ContextVar("claim", default=None)


@contextmanager
def claiming(claim: Claim | None) -> Iterator[None]:
    """A context in which that is the claim of this task and its children. It is released after."""
    token = _current.set(claim)
    try:
        yield
    finally:
        _current.reset(token)
        if claim is not None:
            claim.release()


def separate() -> Claim | None:
    """Return another claim of the same owner, for work that ends earlier or later."""
    claim = _current.get()
    if claim is None:
        return None
    owner = claim.owner()
    return Claim(claim.budget, lambda: owner)


def take(size_bytes: int) -> None:
    """Claim memory until the request ends. Raises OverloadedError."""
    claim = _current.get()
    if claim is not None and not claim.try_take(size_bytes):
        raise OverloadedError


def try_keep(purpose: str, size_bytes: int) -> bool:
    """See `Claim.try_keep`."""
    claim = _current.get()
    return claim is None or claim.try_keep(purpose, size_bytes)


def keep(purpose: str, size_bytes: int) -> None:
    """Like `try_keep`. Raises OverloadedError."""
    claim = _current.get()
    if claim is not None and not claim.try_keep(purpose, size_bytes):
        raise OverloadedError


@contextmanager
def holding(size_bytes: int) -> Iterator[None]:
    """A context for which memory is claimed. Raises OverloadedError."""
    claim = _current.get()
    take(size_bytes)
    epoch = claim and claim.epoch
    try:
        yield
    finally:
        if claim is not None and claim.epoch == epoch:  # generators may be closed late
            claim.give_back(size_bytes)
