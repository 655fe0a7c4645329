"""Judges the audit trail, the search processes and erasures, for `dfs.admin.health`."""

from __future__ import annotations

from collections.abc import Iterator

from dfs.admin.findings import Finding, State
from dfs.admin.formatting import counted
from dfs.messages.audit import QUEUE_MAX, AuditStatus
from dfs.messages.erasure import ErasureStatus
from dfs.messages.search import SearchStatus


def of_audit(status: AuditStatus | None) -> Iterator[Finding]:
    waiting = status.last - status.moved if status else 0
    if status and (status.lost or waiting > QUEUE_MAX // 2):
        then = f"{status.lost:,} are lost" if status.lost else f"at {QUEUE_MAX:,} new ones are lost"
        text = f"{counted(waiting, 'record')} of the audit trail wait for a file, and {then}"
        yield Finding(
            State.DEGRADED, "AUDIT_BEHIND", text + f": {status.problem}" * bool(status.problem)
        )


def of_search(status: SearchStatus | None) -> Iterator[Finding]:
    """The index is a cache, so these are notes."""
    if status and status.is_missed:
        text = "no search process runs, so only names are found: start `dfs search run`, or run"
        yield Finding(State.SAFE, "SEARCH_NOT_RUNNING", f"{text} `dfs search forget`")
    for report in status.reports if status else ():
        if report.problem:
            text = f"the search process {report.address} does not index: {report.problem}"
            yield Finding(State.SAFE, "SEARCH_STOPPED", text)


def of_erasures(status: ErasureStatus | None) -> Iterator[Finding]:
    """No data is at risk, so these are notes."""
    if status and status.late:
        text = f"{counted(status.late, 'erasure')} should be finished: {status.problem}"
        yield Finding(State.SAFE, "ERASURE_LATE", text)
    elif status and status.pending:
        text = f"{counted(status.pending, 'erasure')} not finished yet: see `dfs erasure`"
        yield Finding(State.SAFE, "ERASURE_PENDING", text)
