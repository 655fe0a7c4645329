"""What our programs log at WARNING and above is expected, and no error of programming hides.

A traceback is never expected: every broad `except` of the product logs one (`log.exception`).
Neither is an error or the end of a node in a run without faults. What dead nodes raise on their
way out is of no concern, unless it is of a type that only a mistake in the code raises.
"""

import logging
from collections.abc import Callable

from tests.simulation.stage import Stage
from tests.simulation.taps import Taps

OURS = ("master", "chunkserver", "dfs")
MISTAKES = (AssertionError, AttributeError, IndexError, KeyError, NameError, TypeError)
# Who may log an error, or end its node (`fatal`), under faults.
ERRORS = (
    "chunkserver.disk.blocks",
    "chunkserver.disk.damage",
    "chunkserver.disk.datadir",
    "chunkserver.disk.monitor",  # a disk hangs
    "chunkserver.disk.quarantine",
    "chunkserver.disk.replica",
    "chunkserver.control.epochs",
    "chunkserver.control.leader",  # it cannot be reached where it registers
    "chunkserver.packs.access",
    "chunkserver.scrub.walk",
    "chunkserver.disk.store",
    "chunkserver.disk.syncs",
    "dfs.client.chunks.fetching",
    "dfs.client.chunks.reader",
    "dfs.client.files",
    "dfs.client.masters.sessions",
    "dfs.client.masters.commit_queue",
    "master.leases.leases",
    "dfs.client.file.write_back",
    "tests.simulation.world.env",
    "master.chunks.replica_audit",
    "master.backup.dumps",
    "master.raft.membership_changes",
    "master.raft.links",
    "master.raft.node",
    "master.raft.reachability",
    "master.raft.snapshots",
    "master.chunks.repair",
    "master.chunks.resync",
)
# Who may only warn.
WARNINGS = (
    *ERRORS,
    "chunkserver.resync.copy",
    "chunkserver.control.listing",
    "chunkserver.control.masters",
    "chunkserver.data_path",
    "chunkserver.resync.source",
    "dfs.client.chunks.copy_on_write",
    "dfs.client.chunks.stalls",  # how long anybody may wait is a rule of its own
    "dfs.client.chunks.writer",
    "dfs.client.disk_cache.updater",
    "dfs.mirror.process",
    "dfs.net.rpc.server",
    "master.access.space",
    "master.backup.directory",
    "master.chunks.reachability",
    "master.chunks.servers",
    "master.clients.reaper",
    "master.metrics",
    "master.mirror.dump_holds",
    "master.chunks.disaster_recovery",
    "master.chunks.reports",
    "master.packs.packer",
    "master.packs.rebuilding",
)


# Why a node may end itself: what others are to blame for, never what it finds wrong in itself.
ENDS = (
    "refuses changes",
    "refused the Raft log",
    "cannot use",
    "refuses this master",
    "a snapshot could not be installed",
)


class LogMonitor:
    """Reads along with the loggers."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage

    def attach(self, taps: Taps) -> None:
        taps.around(logging.Logger, "handle", self._handle)

    async def finish(self) -> None:
        """What zombies raised."""
        for error in self._stage.world.afterlife:
            for cause in _leaves(error):
                if isinstance(cause, MISTAKES):
                    self._stage.broken("logs.afterlife", f"a dead node raised {cause!r}")

    def _handle(
        self, original: Callable[..., None], logger: logging.Logger, record: logging.LogRecord
    ) -> None:
        original(logger, record)
        if record.levelno >= logging.WARNING and record.name.split(".")[0] in OURS:
            self._stage.reach["saw.log"] += 1
            text = f"{record.levelname} {record.name}: {record.getMessage()}"
            if record.exc_info:
                self._stage.broken("logs.traceback", f"{text}: {record.exc_info[1]!r}")
            if not self._is_expected(record):
                self._stage.broken("logs.unexpected", text)

    def _is_expected(self, record: logging.LogRecord) -> bool:
        if record.levelno >= logging.ERROR:
            if record.name == "tests.simulation.world.env":
                return any(why in record.getMessage() for why in ENDS)
            if record.name == "master.leases.leases" and "rogue" in self._stage.plan.workloads:
                return True  # `sessions` checks whose session is in error
            plan = self._stage.plan
            has_faults = bool(plan.strikes) or "sessions" in plan.workloads  # it cuts clients off
            return has_faults and record.name in ERRORS
        return record.name in WARNINGS


def _leaves(error: BaseException) -> list[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        return [leaf for inner in error.exceptions for leaf in _leaves(inner)]
    return [error]
