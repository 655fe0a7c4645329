"""Counts failed logins across all gateways. `login_throttle` has the rules.

The counts are documents in `guesses/`: one for each secret that exists (`KIND-ID`), 256 for names
without an account (`name-XX`) and 256 for networks (`network-XX`). So strangers cannot add
documents, and guesses at other names never displace an account's counts. A document maps table and
key to `[count, time in s]`. Keys are digests, since people type passwords into the field for the
name.

Each gateway also counts in memory. That is all there is while the cluster refuses writes. An
attempt that has to wait writes nothing.
"""

import logging
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from dfs.client import Client
from dfs.errors import Code, Failure
from dfs.files.documents import Documents
from dfs.gateway.accounts.login_throttle import (
    DOUBLINGS,
    FIRST_EXPIRY_S,
    FREE,
    PAUSE_MAX_S,
    Attempt,
    Attempts,
    Guesses,
    Wrong,
)
from dfs.gateway.accounts.tokens import digest_of
from dfs.runtime import Env
from dfs.tasks.periodic import Periodic

log = logging.getLogger(__name__)

KEYS_MAX = 128  # in one table of a document; the oldest ones go
DIGEST_LENGTH = 12
EXPIRY_S = (FREE + DOUBLINGS) * FIRST_EXPIRY_S  # every count has expired by then
TIDY_S = 3600.0

Tables = dict[str, Wrong]


class Count(NamedTuple):
    """An attempt as it counts in memory (`local`) and in a document.

    `tables` are loaded from that document, and then `choose` returns the attempt in them.
    """

    local: Attempt
    document: str
    tables: dict[str, Guesses]
    choose: Callable[[], Attempt]


class Begun(NamedTuple):
    """An attempt that has to wait `pause_s`; or that was counted, and can be forgiven."""

    pause_s: int
    counted: tuple[tuple[Count, Attempt | None], ...] = ()


class _TooSoonError(Exception):
    def __init__(self, pause_s: int) -> None:
        self.pause_s = pause_s


class _WallClock:
    """The time that gateways have in common."""

    def __init__(self, env: Env) -> None:
        self._clock = env.clock

    def monotonic(self) -> float:
        return self._clock.wall_ns() / 1e9


def _short(text: str) -> str:
    return digest_of(text)[:DIGEST_LENGTH]


class Secrets:
    """Secrets of one kind. `free` and `pause_max_s` are those of `Attempts`."""

    def __init__(self, env: Env, kind: str, free: int, pause_max_s: float) -> None:
        self._kind, self._local = kind, Attempts(env.clock, free, pause_max_s)
        self._new = partial(Attempts, _WallClock(env), free, pause_max_s)

    def at(self, id: object, name: str, network: str, *, is_known: bool = False) -> Count:
        """Return a network's attempt at a secret. `id` is None if none has that name."""
        document = f"name-{_short(name)[:2]}" if id is None else f"{self._kind}-{id}"
        shared = self._new()
        choose = partial(shared.at, _short(name), _short(network), is_known=is_known)
        local = self._local.at(name, network, is_known=is_known)
        return Count(local, document, shared.tables, choose)


class Networks:
    """The attempts of networks, at whatever name."""

    def __init__(self, env: Env, free: int) -> None:
        self._local, self._new = Guesses(env.clock, free), partial(Guesses, _WallClock(env), free)

    def of(self, network: str) -> Count:
        """Return a network's attempt."""
        key, shared = _short(network), self._new()
        choose = partial(Attempt, (shared, key))
        local = Attempt((self._local, network))
        return Count(local, f"network-{key[:2]}", {"all": shared}, choose)


class Counts:
    """The counts of the cluster. Without a client they are those of this process."""

    def __init__(self, env: Env, client: Client | None) -> None:
        self._env, self._clock = env, _WallClock(env)
        self._documents: Documents[Tables] | None = None
        if client is not None:
            self._documents = Documents(
                env, client, Tables, "guesses", kept_bytes=4 << 20, decoded=8
            )
        self.job = Periodic(env, "failed-logins", self.tidy, lambda: env.clock.about(TIDY_S))

    async def pause_s(self, *counts: Count) -> int:
        """Return how long an attempt has to wait."""
        pauses = [0]
        if documents := self._documents:
            for count in counts:
                self._load(count, await documents.read(count.document) or {})
                pauses.append(count.choose().pause_s())
        return max(*pauses, *(count.local.pause_s() for count in counts))

    async def begin(self, *counts: Count) -> Begun:
        """Count an attempt as wrong, unless it has to wait."""
        if pause_s := await self.pause_s(*counts):
            return Begun(pause_s)
        for count in counts:  # at once, so that of many requests only the free ones write
            count.local.count()
        counted: list[tuple[Count, Attempt | None]] = [(count, None) for count in counts]
        try:
            for at, count in enumerate(counts):
                counted[at] = count, await self._change(count, partial(_counted, count))
        except _TooSoonError as error:  # another gateway was faster
            await self.forgive(Begun(0, tuple(counted)))
            return Begun(error.pause_s)
        return Begun(0, tuple(counted))

    async def forgive(self, begun: Begun) -> None:
        """Uncount an attempt, because it succeeded."""
        for count, shared in begun.counted:
            count.local.forgive()
            if shared is not None:
                await self._change(count, shared.forgive)

    async def tidy(self) -> None:
        """Remove the documents whose counts have expired."""
        if documents := self._documents:
            async for name, tables in documents.each():
                times = (last_s for table in tables.values() for _, last_s in table.values())
                if max(times, default=0) < self._clock.monotonic() - EXPIRY_S:
                    await documents.remove(name)

    async def _change(self, count: Count, step: Callable[[], Attempt | None]) -> Attempt | None:
        """Do a step on the document's counts. Returns its result, if they were stored."""
        documents, result = self._documents, None

        def changed(old: Tables) -> Tables:
            nonlocal result
            self._load(count, old)
            result = step()
            return {name: table.latest(KEYS_MAX) for name, table in count.tables.items()}

        try:
            while documents and await documents.change(count.document, changed) is None:
                if await documents.add(count.document, changed({})):
                    break
        except Failure as failure:
            if failure.code != Code.ERRNO:
                raise
            log.warning("%s: only this gateway counts an attempt: %s", self._env.name, failure)
            return None
        return result

    def _load(self, count: Count, tables: Tables) -> None:
        """A gateway whose clock is ahead must not make anybody wait until that time."""
        now_s = self._clock.monotonic()
        for name, table in count.tables.items():
            table.load(
                {
                    key: (wrong, last_s if last_s < now_s + PAUSE_MAX_S else now_s - PAUSE_MAX_S)
                    for key, (wrong, last_s) in tables.get(name, {}).items()
                }
            )


def _counted(count: Count) -> Attempt:
    attempt = count.choose()
    if pause_s := attempt.pause_s():
        raise _TooSoonError(pause_s)
    attempt.count()
    return attempt
