"""Decides whether the cache's disk is too sick to be used, and when it is well again.

It is sick if an access hangs, or if several reads in a row fail or take far longer than those from
servers. Readers then leave the file alone altogether: even a read that is told not to wait can wait
for a lock of the file system. Only a probe in the background ends that, so no program pays for
finding out. The pause before it doubles with each relapse.
"""

import logging
import math
from collections.abc import Callable
from contextlib import closing

from dfs import config as configuration
from dfs.client.disk_cache.format import FILE_NAME, HEADER_BYTES
from dfs.runtime import Env
from dfs.tasks import backoff

log = logging.getLogger(__name__)

BAD_READS = 3  # in a row
SLOW_FACTOR = 5  # times a read from a server
SLOW_MIN_SHARE = 0.2  # of `cache_dir_timeout_s`: a faster read is never slow
HUNG_UPDATE_S = 10.0  # a sound disk may throttle its writers for seconds
AVOID_MIN_S = 10.0
AVOID_MAX_S = 600.0
FORGIVEN_AFTER_S = 3600.0


def probe(env: Env, directory: str) -> None:
    """Read from the disk itself. Blocks, and raises OSError."""
    with closing(env.disk.open_shared(directory, FILE_NAME)) as file:
        file.pread_uncached(memoryview(bytearray(HEADER_BYTES)), 0)


class CacheHealth:
    """One client's verdict. `server_read_s` returns how long reads from servers usually take."""

    def __init__(self, env: Env, config: configuration.Client) -> None:
        self._env = env
        self._config = config
        self._is_sick = False
        self._bad_reads = 0
        self._relapses = 0
        self._avoided_until = -math.inf
        self.updating_since: float | None = None  # while a thread changes the file
        self.server_read_s: Callable[[], float] = float

    def is_sick(self) -> bool:
        since = self.updating_since
        if since is not None and self._env.clock.monotonic() - since > HUNG_UPDATE_S:
            self.condemn(f"a write has not ended for {HUNG_UPDATE_S:g} s")
        return self._is_sick

    def note_read(self, took_s: float, *, is_data: bool) -> None:
        """A read has waited for the disk. A good read of the index says nothing of the data."""
        if self._is_slow(took_s):
            self.note_bad_read(f"a read takes {1000 * took_s:.0f} ms")
        elif is_data:
            self._bad_reads = 0

    def note_bad_read(self, why: str) -> None:
        self._bad_reads += 1
        if self._bad_reads >= BAD_READS:
            self.condemn(why)

    def condemn(self, why: str) -> None:
        if self._is_sick:
            return
        now = self._env.clock.monotonic()
        if now - self._avoided_until > FORGIVEN_AFTER_S:
            self._relapses = 0
        self._relapses += 1
        pause_s = backoff.delay_s(self._relapses, first_s=AVOID_MIN_S, most_s=AVOID_MAX_S)
        self._avoided_until = now + pause_s
        self._is_sick = True
        text = "%s: the disk cache is bypassed until its disk is well: cache_dir %s: %s"
        log.info(text, self._env.name, self._config.cache_dir, why)

    async def probe_if_due(self) -> None:
        """End the verdict if the disk answers in time. This waits for as long as it hangs."""
        env, directory = self._env, self._config.cache_dir
        if not self._is_sick or (began := env.clock.monotonic()) < self._avoided_until:
            return
        self._avoided_until = began + AVOID_MIN_S
        try:
            await env.run_abandonable(lambda: probe(env, directory), directory)
        except OSError as error:
            log.debug("%s: cache_dir %s still fails: %s", env.name, directory, error)
            return
        if not self._is_slow(env.clock.monotonic() - began):
            self._is_sick = False
            self._bad_reads = 0
            log.info("%s: the disk cache in %s is used again", env.name, directory)

    def _is_slow(self, took_s: float) -> bool:
        timeout_s = self._config.limits.cache_dir_timeout_s
        slow_s = max(SLOW_MIN_SHARE * timeout_s, SLOW_FACTOR * self.server_read_s())
        return took_s > min(slow_s, timeout_s)
