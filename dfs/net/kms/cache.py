"""The unwrapped keys of one process. They are only in its memory.

Invariants (K3):
- Every key is unwrapped again each `refresh_s`, whether it is used or not. So a problem is known
  long before the key expires.
- A key is dropped `keep_s` after its last unwrapping, whatever keeps it from being renewed. Expiry
  has a job of its own, so it never waits for the service.
- A caller waits for the service only at a key's first attempt.
- The token is renewed after each refresh. A failed renewal costs no key.

Without wrapped keys nothing is read, and nothing is sent.
"""

import errno
import logging
import math
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field

from prometheus_client.core import Metric

from dfs.daemon.metrics.families import counter, gauge
from dfs.errors import KEY_WITHHELD, Code, Failure
from dfs.messages.kms import KeyState
from dfs.net.kms.settings import KmsSettings
from dfs.net.kms.transit import BATCH_KEYS, open_transit
from dfs.net.kms.wrapped import WrappedKey
from dfs.runtime import Env
from dfs.runtime.lock import Lock
from dfs.tasks.periodic import Periodic

log = logging.getLogger(__name__)

RETRY_S = 5.0  # after a failed attempt, unless `refresh_s` is shorter


@dataclass(slots=True)
class _Entry:
    """Times are by `Clock.boottime`, which goes on while the machine sleeps."""

    wrapped: WrappedKey
    key: bytes = field(default=b"", repr=False)  # empty while it is missing
    due_s: float = -math.inf  # when it is unwrapped next
    unwrapped_s: float = math.inf  # of the last success, while it has the key
    unwrapped_ns: int = 0  # the same by the wall clock, for reports
    problem: str = ""  # of the last attempt

    @property
    def is_untried(self) -> bool:
        return self.due_s == -math.inf

    @property
    def state(self) -> str:
        if not self.problem:
            return "current"
        return "expiring" if self.key else "missing"


class KeyCache:
    """Keys by names that the owner chooses. The owner runs the `jobs`.

    `path` is that of `kms.toml`. `on_dropped` is called when a plain key has left the memory.
    """

    def __init__(self, env: Env, path: str) -> None:
        self._env, self._clock, self._path = env, env.clock, path
        self._entries: dict[str, _Entry] = {}
        self._settings = KmsSettings("", "")  # the last valid ones, for their times
        self._turn = Lock()
        self._attempts = {"ok": 0, "failed": 0}
        self._logged: list[str] = []  # problems
        self._renewal_problem = ""  # the last one that was logged
        self._refreshing = Periodic(env, "kms-refresh", self._refresh, self._until_due_s)
        self._expiring = Periodic(env, "kms-expiry", self._expire, self._until_expiry_s)
        self.jobs = self._refreshing, self._expiring
        self.on_dropped: Callable[[], None] = lambda: None

    async def keep(
        self, wanted: Mapping[str, WrappedKey], plain: Mapping[str, bytes] | None = None
    ) -> None:
        """Keep these keys and no others. Returns when each has had its first attempt.

        `plain` has keys that the process has held unwrapped until now. They get `keep_s`, too.
        """
        gone = [self._entries.pop(name) for name in list(self._entries) if name not in wanted]
        if any(entry.key for entry in gone):
            self.on_dropped()
        for name, wrapped in wanted.items():
            entry = self._entry(name, wrapped)
            if plain and wrapped.is_of(key := plain.get(name, b"")):
                self._hold(entry, key)
        await self._try_new(list(self._entries.values()))

    async def get(self, name: str, wrapped: WrappedKey) -> bytes:
        """Return a key, which is added if it is new. Raises Failure(DISK) if it is missing."""
        entry = self._entry(name, wrapped)
        if not entry.key:
            await self._try_new([entry])
        return self._key_of(name, entry)

    def find(self, digest: bytes) -> bytes | None:
        """Return the key with that digest, or None if it is unknown. Raises like `get`."""
        entries = list(self._entries.items())  # in one step, since disks' threads call this
        same = [one for one in entries if one[1].wrapped.digest == digest.hex()]
        return self._key_of(*max(same, key=lambda one: bool(one[1].key))) if same else None

    def held(self) -> dict[str, bytes]:
        """Return the digests of the keys that are in memory, by name."""
        entries = self._entries.items()
        return {name: bytes.fromhex(one.wrapped.digest) for name, one in entries if one.key}

    def states(self) -> Iterator[KeyState]:
        """Yield how each key is. The result changes only if a problem does."""
        keep_ns = round(self._settings.keep_s * 1e9)
        for name, entry in self._entries.items():
            expires_ns = entry.unwrapped_ns + keep_ns if entry.problem and entry.key else 0
            wrapped = entry.wrapped
            transit_key = "" if wrapped.defect else wrapped.transit_key
            yield KeyState(name, transit_key, wrapped.version, entry.problem, expires_ns)

    def _key_of(self, name: str, entry: _Entry) -> bytes:
        if entry.key and self._clock.boottime() < self._expiry_s(entry):
            return entry.key
        why = entry.problem or "the key management service has not answered yet"
        text = f"{self._env.name} cannot unwrap the key {name}: {why}"
        raise Failure(Code.DISK, text, errno=errno.EIO, detail=KEY_WITHHELD)

    def _entry(self, name: str, wrapped: WrappedKey) -> _Entry:
        """A key that was rewrapped stays in memory, and its new form is tried at once."""
        entry = self._entries.get(name)
        if entry is None or entry.wrapped.digest != wrapped.digest:
            old, entry = entry, _Entry(wrapped)
            self._entries[name] = entry
            if old is not None and old.key:
                self.on_dropped()
        elif entry.wrapped != wrapped:
            entry.wrapped, entry.due_s = wrapped, -math.inf
            self._refreshing.wake()
        return entry

    # -- unwrapping

    async def _try_new(self, entries: list[_Entry]) -> None:
        if any(entry.is_untried for entry in entries):
            async with self._turn:
                await self._unwrap([entry for entry in entries if entry.is_untried])
            self._refreshing.wake()

    async def _refresh(self) -> None:
        now = self._clock.boottime()
        due = [entry for entry in self._entries.values() if entry.due_s <= now]
        if await self._unwrap(due):
            await self._renew_token()

    async def _renew_token(self) -> None:
        """Only a lasting refusal is logged. Unwrapping reports an outage, or a token that ended."""
        try:
            async with open_transit(self._env, self._path) as transit:
                await transit.renew_token()
        except Failure as failure:
            is_news = failure.message not in (self._renewal_problem, *self._logged)
            if is_news and not failure.retryable:
                log.warning("%s: the token is not renewed: %s", self._env.name, failure.message)
                self._renewal_problem = failure.message
        else:
            self._renewal_problem = ""

    async def _unwrap(self, entries: list[_Entry]) -> bool:
        """Returns whether the service has answered."""
        if not entries:
            return False
        left = sorted(entries, key=lambda entry: entry.wrapped.transit_key)
        try:
            async with open_transit(self._env, self._path, on_settings=self._adopt) as transit:
                while batch := left[:BATCH_KEYS]:
                    results = await transit.unwrap_all([entry.wrapped for entry in batch])
                    for entry, result in zip(batch, results, strict=True):
                        self._note(entry, result)
                    del left[:BATCH_KEYS]
        except Failure as failure:
            for entry in left:
                self._note(entry, failure)
        now, refresh_s = self._clock.boottime(), self._settings.refresh_s
        for entry in entries:
            entry.due_s = now + (min(RETRY_S, refresh_s) if entry.problem else refresh_s)
        self._log_problems()
        return not left

    def _adopt(self, settings: KmsSettings) -> None:
        self._settings = settings

    def _note(self, entry: _Entry, result: bytes | Failure) -> None:
        if isinstance(result, Failure):
            self._attempts["failed"] += 1
            entry.problem = result.message
        else:
            self._attempts["ok"] += 1
            entry.problem = ""
            self._hold(entry, result)

    def _hold(self, entry: _Entry, key: bytes) -> None:
        entry.key = key
        entry.unwrapped_s, entry.unwrapped_ns = self._clock.boottime(), self._clock.wall_ns()
        self._expiring.wake()

    def _log_problems(self) -> None:
        problems = list(dict.fromkeys(one.problem for one in self._entries.values() if one.problem))
        for problem in problems:
            if problem not in self._logged:
                log.warning("%s: keys cannot be unwrapped: %s", self._env.name, problem)
        if self._logged and not problems:
            log.info("%s: all keys are unwrapped again", self._env.name)
        self._logged = problems

    def _until_due_s(self) -> float:
        return self._until(min((one.due_s for one in self._entries.values()), default=math.inf))

    # -- expiry

    async def _expire(self) -> None:
        now = self._clock.boottime()
        expired = [one for one in self._entries.values() if self._expiry_s(one) <= now]
        for entry in expired:
            entry.key, entry.unwrapped_s = b"", math.inf
            entry.problem = entry.problem or "the key management service has not answered in time"
        if expired:
            log.error("%s: keys have expired (%d in all)", self._env.name, len(expired))
            self.on_dropped()

    def _until_expiry_s(self) -> float:
        return self._until(min(map(self._expiry_s, self._entries.values()), default=math.inf))

    def _expiry_s(self, entry: _Entry) -> float:
        """A changed `keep_s` also applies to the keys that are in memory."""
        return entry.unwrapped_s + self._settings.keep_s

    def _until(self, time_s: float) -> float:
        """A pause does not count the machine's sleep, so no pause is long while there are keys."""
        if not self._entries:
            return math.inf
        return min(max(0.01, time_s - self._clock.boottime()), RETRY_S)

    def collect(self) -> Iterator[Metric]:
        entries = self._entries.values()
        states = Counter(entry.state for entry in entries)
        counts = {state: states[state] for state in ("current", "expiring", "missing")}
        yield gauge("dfs_kms_keys", "Wrapped keys of this process.", counts, ("state",))
        first_s = min((self._expiry_s(entry) for entry in entries if entry.key), default=None)
        left_s = None if first_s is None else max(0.0, first_s - self._clock.boottime())
        yield gauge("dfs_kms_key_expiry_seconds", "Until the first key leaves the memory.", left_s)
        yield counter("dfs_kms_unwraps", "Attempts to unwrap a key.", self._attempts, ("result",))
