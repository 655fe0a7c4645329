"""Formats `dfs status`: whether the data is safe, why not, and what is being done about it.

These functions turn the health and the masters' answers into lines of text, without I/O. The output
fits on about one screen for any cluster: long lists are cut, and name the command that shows the
rest.
"""

from collections.abc import Sequence

import click

from dfs.admin import chunkservers, durability, reserves
from dfs.admin.chunkservers import Chunkserver
from dfs.admin.health.findings import Finding, Health, State
from dfs.admin.health.shard_health import ByShard
from dfs.cli import output
from dfs.cli.operators import shard
from dfs.cli.operators.encryption import encryption_line
from dfs.cli.output import counted, duration, human_bytes
from dfs.client.masters.direct_queries import Answer, best_view, is_member, leader_among
from dfs.errors import printable
from dfs.messages.cluster import ClusterStatus, History, RepairStatus

FINDINGS_MAX = 16
SERVERS_MAX = 16
_COLOURS = {
    State.SAFE: "green",
    State.DEGRADED: "yellow",
    State.ENDANGERED: "red",
    State.UNAVAILABLE: "red",
}
_COPIED = frozenset({"endangered", "under-replicated", "draining", "misplaced", "rebalancing"})


def report(
    cluster: str, answers: Sequence[Answer], health: Health, now_ns: int, *, colour: bool = False
) -> list[str]:
    """Return the whole report."""
    made = [_headline(cluster, health, colour), *_findings(health.findings)]
    leader = leader_among(answers)
    if leader is None or leader.status is None:
        return [*made, "", "masters", *_indented(_masters(answers))]
    servers = chunkservers.joined(leader.status, leader.repair)
    return [
        *made,
        "",
        *_reserve_lines(leader.status, health),
        *durability.lines(durability.of_shards([answers])),
        *(repair_lines(leader.repair) if leader.repair is not None else ()),
        *(queue_lines(leader.repair) if leader.repair is not None else ()),
        scrub_line(servers, now_ns),
        encryption_line(answers, servers),
        *history_lines(leader.status.history),
        "",
        "masters",
        *_indented(_masters(answers)),
        "",
        "chunkservers",
        *_indented(_servers(servers)),
        "",
        _totals(leader.status),
    ]


def of_shards(
    cluster: str, by_shard: ByShard, health: Health, now_ns: int, *, colour: bool = False
) -> list[str]:
    """Like `report`. Several shards get a line each, in place of their servers."""
    if len(by_shard) == 1:
        return report(cluster, next(iter(by_shard.values())), health, now_ns, colour=colour)
    made = [_headline(cluster, health, colour), *_findings(health.findings), ""]
    made += [*shard.table(by_shard), ""]
    made += durability.lines(durability.of_shards(by_shard.values()))
    return [*made, "`dfs status --shard N` shows a shard's servers"]


def _headline(cluster: str, health: Health, colour: bool) -> str:
    word = health.state.name
    if colour:
        word = click.style(word, fg=_COLOURS[health.state], bold=True)
    return f"cluster {printable(cluster)}: {word}, {health.meaning}"


def _findings(findings: Sequence[Finding]) -> list[str]:
    shown = [
        f"  {'!' if finding.state > State.SAFE else '-'} {printable(finding.text)}"
        for finding in findings[:FINDINGS_MAX]
    ]
    if len(findings) > FINDINGS_MAX:
        shown.append(f"    and {len(findings) - FINDINGS_MAX} more: --json lists all")
    return ["", *shown] if shown else []


def _indented(texts: list[str]) -> list[str]:
    return [f"  {text}" for text in texts]


# -- repair


def repair_lines(repair: RepairStatus) -> list[str]:
    """Return lines about waiting and running repairs, their rate and the remaining time."""
    queued = [c for c in repair.classes if c.chunks]
    if not queued:
        return ["repair: nothing to do"]
    copied = [c for c in queued if c.name in _COPIED]
    made = [f"repair: {_pace(repair, sum(c.bytes for c in copied))}"]
    rows = [["class", "chunks", "running", "to copy"]]
    for c in queued:
        size = human_bytes(c.bytes) if c.bytes else "-"
        rows.append([printable(c.name), str(c.chunks), str(c.running), size])
    return made + _indented(output.table(rows, right=frozenset({1, 2, 3})))


def queue_lines(repair: RepairStatus) -> list[str]:
    """Return the leader's queue of work on chunks; nothing if it is empty."""
    if not repair.queue:
        return []
    rows = [["kind", "waiting", "running", "in backoff"]]
    for q in repair.queue:
        rows.append([printable(q.kind), str(q.waiting), str(q.running), str(q.backoff)])
    return ["queue:", *_indented(output.table(rows, right=frozenset({1, 2, 3})))]


def _pace(repair: RepairStatus, left_bytes: int) -> str:
    cap = f" of at most {human_bytes(repair.cap_bytes_per_s)}/s" if repair.cap_bytes_per_s else ""
    if not left_bytes:
        return "no data to copy"
    if repair.bytes_per_s < 1:
        return f"{human_bytes(left_bytes)} to copy, nothing copied lately{cap and ','}{cap}"
    rate = f"{human_bytes(int(repair.bytes_per_s))}/s{cap}"
    is_known = repair.eta_s >= 0 and not repair.stuck
    eta = f"about {duration(repair.eta_s)} left" if is_known else "time left unknown"
    return f"{human_bytes(left_bytes)} to copy at {rate}, {eta}"


def scrub_line(servers: Sequence[Chunkserver], now_ns: int) -> str:
    """Return when all data was last verified, and what is being verified now."""
    disks = [disk.report for s in servers for disk in s.disks if disk.report and disk.healthy]
    said = []
    never = sum(not disk.scrubbed_ns for disk in disks)
    if disks and never == len(disks):
        said.append("no disk has been read in full yet")
    elif disks:
        ago_s = (now_ns - min(d.scrubbed_ns for d in disks if d.scrubbed_ns)) / 1e9
        rest = f" except {never} of {len(disks)}, never yet" if never else ""
        said.append(f"every disk read in full in the last {duration(ago_s)}{rest}")
    running = [disk.scrub_fraction for disk in disks if disk.scrub_fraction > 0]
    if running:
        percent = int(100 * sum(running) / len(running))
        said.append(f"{len(running)} of {counted(len(disks), 'disk')} being read, {percent}% done")
    return f"scrub: {'; '.join(said) or 'no disk is known'}"


def history_lines(history: History | None) -> list[str]:
    """Return what snapshots and trash hold."""
    if history is None:
        return []
    newest = f"{history.snapshots}, the newest {duration(history.newest_age_s)} old"
    schedules = counted(history.schedules, "schedule") if history.schedules else "no schedule"
    return [
        f"snapshots: {newest if history.snapshots else 'none'}; {schedules}",
        f"trash: {counted(history.trash_names, 'name')}",
    ]


# -- machines


def roles(answers: Sequence[Answer]) -> list[str]:
    """Return each master's role: leader, follower, candidate, no member, or not reachable."""
    leader, view = leader_among(answers), best_view(answers)
    return [_role(answer, leader, view) for answer in answers]


def _role(answer: Answer, leader: Answer | None, view: ClusterStatus | None) -> str:
    if answer.status is None:
        return "not reachable"
    if not is_member(answer.status, view):
        return "no member"
    if answer is leader:
        return "leader"
    own = [m.state for m in answer.status.masters if m.id == answer.status.master]
    return "follower" if "leader" in own else (own or ["follower"])[0]


def _masters(answers: Sequence[Answer]) -> list[str]:
    rows = [["id", "address", "role", "term", "applied"]]
    digests = any(a.status and a.status.state_digest for a in answers)
    for answer, role in zip(answers, roles(answers), strict=True):
        status = answer.status
        counts = [str(status.term), str(status.applied_index)] if status else ["", ""]
        id = str(status.master) if status else "?"
        rows.append([id, printable(answer.address), role, *counts])
    if digests:
        seen = ["state"] + [a.status.state_digest if a.status else "" for a in answers]
        rows = [[*row, digest] for row, digest in zip(rows, seen, strict=True)]
    versions = [printable(a.status.release.version) if a.status else "" for a in answers]
    rows = [[*row, version] for row, version in zip(rows, ["version", *versions], strict=True)]
    return output.table(rows)


def _servers(servers: Sequence[Chunkserver]) -> list[str]:
    if not servers:
        return ["none has registered yet"]
    if len(servers) <= SERVERS_MAX:
        return chunkservers.server_table(servers)
    troubled = [
        s for s in servers if s.state != "in service" or not all(d.healthy for d in s.disks)
    ]
    alive = sum(server.alive for server in servers)
    made = [f"{len(servers)}, {alive} of them alive; `dfs node list` shows all, here"]
    if not troubled:
        return [f"{made[0].removesuffix(', here')}"]
    made[0] += " those with something about them"
    made += chunkservers.server_table(troubled[:SERVERS_MAX])
    hidden = len(troubled) - SERVERS_MAX
    return [*made, f"and {hidden} more"] if hidden > 0 else made


def _reserve_lines(status: ClusterStatus, health: Health) -> list[str]:
    made = []
    survival = reserves.survival(status)
    if survival is not None and health.state < State.ENDANGERED:
        made.append(f"survives: {survival.text}")
    space = reserves.space(status)
    if space.fits_bytes is not None:
        fits = f"{human_bytes(space.fits_bytes)} more of files fit"
        if space.held_bytes is None:
            made.append(f"space: {fits}")
        else:
            made.append(f"space: dfs holds {human_bytes(space.held_bytes)} with all copies; {fits}")
    return made


def _totals(status: ClusterStatus) -> str:
    space = reserves.space(status)
    free = human_bytes(space.free_bytes)
    total = human_bytes(space.total_bytes)
    return (
        f"{counted(status.inodes, 'inode')}, {counted(status.chunks, 'chunk')} "
        f"({status.under_replicated} with fewer copies than wanted), "
        f"{counted(status.sessions, 'session')}; {free} of {total} free before replication"
    )
