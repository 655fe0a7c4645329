"""Judges the audit trail, the search processes, erasures and alerts."""

from collections.abc import Iterator

from dfs.admin.alerts import remedy, what_happened
from dfs.admin.formatting import counted
from dfs.admin.health.findings import Finding, State
from dfs.client.alerts import id_of
from dfs.errors import printable, quoted
from dfs.messages.audit import QUEUE_MAX, AuditStatus
from dfs.messages.cluster import ClusterStatus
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


def of_rescues(status: ClusterStatus) -> Iterator[Finding]:
    for path in status.rescue_folders:
        where = quoted(path.encode())
        text = f"a mount was cut off, and saved changes that it could not apply in {where}"
        remedy = "Read NOT-APPLIED.txt there, take what is needed, and remove the folder"
        yield Finding(State.SAFE, "CHANGES_SAVED_ASIDE", printable(f"{text}. {remedy}"))


def _of_last_good(status: ClusterStatus) -> Iterator[Finding]:
    if status.history and status.history.last_good:
        names = ", ".join(map(quoted, status.history.last_good))
        text = f"space is short, but these snapshots stay, even if writers get ENOSPC: {names}"
        why = "They may have the last good state of overwritten files"
        remedy = "If the files are sound, free their space with `dfs snapshot remove`, or add disks"
        yield Finding(State.SAFE, "SNAPSHOTS_KEPT", printable(f"{text}. {why}. {remedy}"))


def of_alerts(status: ClusterStatus) -> Iterator[Finding]:
    yield from _of_last_good(status)
    for alert in status.history.alerts if status.history else ():
        id = id_of(status.shard.number if status.shard else 0, alert)
        more = f"; `dfs snapshot alerts` names the {'account' if alert.path else 'folder'}"
        text = f"{what_happened(alert)}: {remedy(alert)}{more}"
        text += f"; `dfs snapshot dismiss {id}` ends this alert"
        yield Finding(State.DEGRADED, "MASS_CHANGE", text, id)
