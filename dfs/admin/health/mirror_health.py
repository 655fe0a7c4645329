"""Judges a second site, for `dfs.admin.health.assessment` and `dfs mirror status`."""

from collections.abc import Iterator

from dfs.admin.formatting import counted, duration
from dfs.admin.health.findings import Finding, State
from dfs.messages.mirror import LAG_ALERT_S, LinkReport, MirrorStatus, Role

SILENT_S = 30.0  # `dfs mirror run` reports every few seconds


def link_of(status: MirrorStatus) -> LinkReport | None:
    """Return the last report, unless it is old."""
    return status.link if status.link_age_s < SILENT_S else None


def of_site(status: MirrorStatus | None) -> Iterator[Finding]:
    if status is None:
        return
    site, link = status.site, link_of(status)
    if site.role and link is None and status.link_age_s >= SILENT_S:
        text = "`dfs mirror run` does not run at this site: start it"
        text += ", or run `dfs mirror end`" * (site.role == Role.SOURCE)
        yield Finding(State.DEGRADED, "MIRROR_NOT_RUNNING", text)
    elif link is not None and link.problem:
        state = State.DEGRADED if site.role and not site.is_demoted else State.SAFE
        yield Finding(state, "MIRROR_STOPPED", f"mirroring stands still: {link.problem}")
    if site.role == Role.MIRROR:
        yield from _of_mirror(status)
    elif site.role == Role.SOURCE and link is not None:
        yield from _of_source(link)
        yield from _of_remote_copy(link)


def _of_source(link: LinkReport) -> Iterator[Finding]:
    if link.peer_role == Role.SOURCE:
        text = f"this site and {link.peer} are both writable, and exchange nothing. Run `dfs mirror"
        text += " follow --set-aside` at the one that is to be the mirror"
        yield Finding(State.DEGRADED, "MIRROR_SPLIT", text)
    elif link.peer_role == Role.NONE:
        text = f"{link.peer} is no mirror: run `dfs mirror follow` there"
        yield Finding(State.DEGRADED, "MIRROR_STOPPED", text)
    elif link.peer_problem:
        text = f"mirroring stands still. The mirror {link.peer} says: {link.peer_problem}"
        yield Finding(State.DEGRADED, "MIRROR_STOPPED", text)
    elif link.peer_lag_s >= LAG_ALERT_S:
        text = f"the mirror is {duration(link.peer_lag_s)} behind: see `dfs mirror status` there"
        yield Finding(State.DEGRADED, "MIRROR_BEHIND", text)


def _of_remote_copy(link: LinkReport) -> Iterator[Finding]:
    """A short lag alone does not mean that the mirror could take over."""
    if not link.peer_has_copy:
        text = f"the mirror {link.peer} has no files yet: its first copy is incomplete"
        yield Finding(State.SAFE, "MIRROR", text)
    if link.peer_is_paused:
        text = f"the mirror {link.peer} is paused: run `dfs mirror resume` there"
        yield Finding(State.SAFE, "MIRROR_PAUSED", text)
    if link.peer_lost_chunks:
        chunks = counted(link.peer_lost_chunks, "chunk")
        text = (
            f"the mirror {link.peer} lacks {chunks} that this site could not read: run `dfs fsck`"
        )
        yield Finding(State.DEGRADED, "MIRROR_LOST_CHUNKS", text)


def _of_mirror(status: MirrorStatus) -> Iterator[Finding]:
    site, behind = status.site, f"{duration(status.lag_s)} behind its source"
    if site.is_demoted:
        text = "this site is demoted and read-only: run `dfs mirror promote` at the other one"
        yield Finding(State.SAFE, "MIRROR", text)
    elif site.landed is None:
        yield Finding(
            State.SAFE, "MIRROR", "this is a read-only mirror; its first copy is incomplete"
        )
    elif status.lag_s > min(LAG_ALERT_S, site.serve_for_s):
        refuses = ", and its gateways answer 503" * (status.lag_s > site.serve_for_s)
        yield Finding(State.DEGRADED, "MIRROR_BEHIND", f"this mirror is {behind}{refuses}")
    else:
        yield Finding(State.SAFE, "MIRROR", f"this is a read-only mirror, {behind}")
    if site.is_paused:
        yield Finding(State.SAFE, "MIRROR_PAUSED", "the mirror is paused: `dfs mirror resume`")
    if site.lost_chunks:
        text = f"the mirror lacks {counted(site.lost_chunks, 'chunk')} that the source cannot read."
        text += " The snapshot before-loss-… has the files as they were before"
        yield Finding(State.DEGRADED, "MIRROR_LOST_CHUNKS", text)
    if site.verification.differs:
        text = "the mirror differs from its source, and the repair has not landed yet"
        yield Finding(State.DEGRADED, "MIRROR_REPAIRED", text)
    elif site.verification.repaired:
        text = f"the last verification has repaired {counted(site.verification.repaired, 'file')}."
        text += " The snapshot before-repair-… has what was here"
        yield Finding(State.DEGRADED, "MIRROR_REPAIRED", f"{text}; `dfs mirror verify` looks again")
