"""Checks every cluster after the faults are over and the clients have ended.

All chunks get their replicas back within a time limit. Replicas are identical. Unreferenced data is
deleted. The masters' states are equal and consistent. fsck finds nothing. No session keeps an inode
open.
"""

import errno
from itertools import islice

from dfs.client import Client
from dfs.errors import Failure
from dfs.messages.checking import Severity
from dfs.rules.namespace.records import key_number
from dfs.rules.namespace.tables import EXTENTS
from tests.simulation.stage import Stage

# Time after the last fault for settling, the grace of a dead server, and copies.
REDUNDANT_S = 150.0
CLEAN_S = 90.0
SESSIONS_S = 30.0  # in addition to their time to live
CHUNKS_MAX = 2000


async def check(stage: Stage, observer: Client) -> None:
    """Do all checks. The first violation ends the run."""
    cluster = stage.cluster
    if not await cluster.until_redundant(REDUNDANT_S):
        counts = cluster.leadership().resync.counts() if cluster.leader() else "no leader"
        stage.broken("repair converges", f"not all is redundant after {REDUNDANT_S:g} s: {counts}")
    await cluster.until_clean(
        CLEAN_S
    )  # first: chunks that are on their way out cannot be asked for
    await _replicas_equal(stage, observer)
    await cluster.until_agreed()
    cluster.check_invariants()
    await _fsck(stage, observer)
    await _sessions_end(stage)


async def _sessions_end(stage: Stage) -> None:
    """Wait until the sessions of dead clients have expired, so that no inode is open."""
    clock, left = stage.world.clock, "nothing"
    with clock.move_on_after(stage.plan.knobs.session_ttl_s + SESSIONS_S) as scope:
        while left:
            live = stage.cluster.leadership().sessions._live if stage.cluster.leader() else {}
            left = ", ".join(f"{s}: {sorted(v.opens)}" for s, v in live.items() if v.opens)
            if left:
                await clock.sleep(1.0)
    if scope.cancelled_caught:
        stage.broken("sessions", f"inodes are still noted as open: {left}")


async def _replicas_equal(stage: Stage, observer: Client) -> None:
    tables = stage.cluster.leading().tables
    extents = islice(tables.scan(EXTENTS), CHUNKS_MAX)  # of files in the trash, too
    for inode in dict.fromkeys(key_number(extent_key) for extent_key, _ in extents):
        try:
            stage.reach["checked.chunks"] += await stage.cluster.check_replicas(observer, inode, 16)
        except Failure as failure:
            if failure.errno != errno.ENOENT:
                raise  # else the trash has forgotten the file meanwhile


async def _fsck(stage: Stage, observer: Client) -> None:
    checked = await stage.cluster.fsck(observer)
    if checked.progress.problem:
        stage.broken("fsck", checked.progress.problem)
    for finding in checked.findings:
        if Severity(finding.severity) != Severity.NOTE:
            stage.broken("fsck", f"{finding.kind}: {finding.text}")
