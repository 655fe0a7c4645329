"""On SIGHUP a running process reads its configuration again, and reopens its log file.

A process has one configuration object as long as it runs, and all modules refer to its parts. Only
this module changes values in it. A change takes effect if the code reads the value at each use.
`CHANGEABLE` has exactly the keys for which this is true. If other keys differ, a log line names
them, because they need a restart. A file with a mistake changes nothing.
"""

import dataclasses
import logging
from collections.abc import Callable, Iterator
from typing import Any

from dfs.config import Chunkserver, Client, Master
from dfs.config.growing import AtLeast
from dfs.daemon import logs
from dfs.errors import Failure
from dfs.runtime import Env

log = logging.getLogger(__name__)


LANE = "configuration"
# Keys that are read at each use. But a value can only change from or to 0 with a restart.
CHANGEABLE = frozenset(
    {
        # all processes
        "log_format",
        "log_level",
        "masters",
        "max_connections",
        "similar_interval_s",
        "similar_lines",
        # masters
        "chunk_replicas",
        "coded_pack_bytes",
        "contents_bytes",
        "contents_reserve_bytes",
        "copies_per_server",
        "disk_failure_percent",
        "dead_fraction",
        "deletion_grace_full_s",
        "deletion_grace_s",
        "dump_bytes_per_s",
        "dump_delay_max_s",
        "snapshots_kept",
        "max_sessions",
        "min_replicas",
        "names_reserve_bytes",
        "pack_bytes",
        "pack_interval_s",
        "pack_search_s",
        "pack_job_timeout_s",
        "pack_jobs_at_once",
        "quiet_s",
        "rebalance_band",
        "rebalance_bytes_per_s",
        "rebalance_copies_at_once",
        "repair_bytes_per_s",
        "repair_copies_at_once",
        "repair_disk_bytes_per_s",
        "repair_floor_bytes_per_s",
        "repair_grace_s",
        "repair_share",
        "report_pages_per_s",
        # chunkservers
        "drain_bytes_per_s",
        "max_open_replicas",
        "pack_reserve_bytes",
        "pack_timeout_s",
        "read_errors_max",
        "reserve_bytes",
        "scrub_bytes_per_s",
        "scrub_interval_s",
        "scrub_min_bytes_per_s",
        "storage_probe_s",
        "verify_bytes_per_s",
        # mounts and S3 gateways
        "gather_s",
        "leased_inodes",
        "read_ahead_bytes",
        "retry_for_s",
        "sync_timeout_s",
        "write_behind_s",
        "write_window_bytes",
    }
)


class Reloading[C: (Master, Chunkserver, Client)]:
    """The configuration of a process, and the function that reads it. Raises Failure(CONFIG)."""

    def __init__(self, read: Callable[[], C]) -> None:
        self._read: Callable[[], C] = read
        self.config: C = read()
        self.also: list[Callable[[], object]] = []  # other things to read again; may raise Failure

    async def again(self, env: Env) -> None:
        """Do the work of SIGHUP."""
        logs.reopen()
        try:
            new = await env.run_blocking(self._read, LANE)
            for read in self.also:
                read()
        except Failure as failure:
            log.error("%s: configuration not changed: %s", env.name, failure.message)
            return
        changed, waiting = take_over(self.config, new)
        logs.change(self.config.log_format, self.config.log_level)
        text = f"changed: {', '.join(changed)}" if changed else "nothing changed"
        if waiting:
            text += f"; needs a restart: {', '.join(waiting)}"
        level = logging.WARNING if waiting else logging.INFO
        log.log(level, "%s: configuration read again: %s", env.name, text)


def take_over(config: object, new: object) -> tuple[list[str], list[str]]:
    """Change the configuration in place. Returns the changed keys, and the others that differ."""
    changed: list[str] = []
    waiting: list[str] = []
    for owner, key, path, value in _differences(config, new):
        if key in CHANGEABLE and bool(value) == bool(getattr(owner, key)):
            object.__setattr__(owner, key, value)  # the configuration is frozen for all other code
            changed.append(path)
        else:
            waiting.append(path)
    return changed, waiting


def _differences(old: Any, new: Any, place: str = "") -> Iterator[tuple[object, str, str, Any]]:
    """Yield for each key that differs: the table with it, its name, its path, the new value."""
    for field in dataclasses.fields(old):
        before, after = getattr(old, field.name), getattr(new, field.name)
        if dataclasses.is_dataclass(before):
            yield from _differences(before, after, f"{place}{field.name}.")
        elif before != after or isinstance(before, AtLeast) != isinstance(after, AtLeast):
            yield old, field.name, f"{place}{field.name}", after
