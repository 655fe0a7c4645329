"""The findings about the masters: whether one leads, who they are, their disks and their clocks.

These functions use only the masters' answers. `assessment` puts the findings together.
"""

from collections.abc import Iterator, Sequence

from dfs.admin.formatting import counted, duration, human_bytes
from dfs.admin.health.findings import STALLED_S, Finding, State, about
from dfs.client.masters.direct_queries import Answer, credential_refusal, is_member, named_leader
from dfs.errors import Code
from dfs.messages.cluster import ClusterStatus, MasterDisk
from dfs.messages.trash import Eviction
from dfs.runtime.disk_errors import INODES_REMEDY, NO_INODES

CLOCK_OFF_S = 10.0
TIME_AHEAD_S = 60.0
SERVERS_OFF_S = 300.0  # if most chunkservers' clocks differ by so much, the masters' may be wrong
CLOCK_JUMP_NOTED_S = 86_400.0  # a shorter clock jump is probably a night without power
LATE_S = 300.0  # a scheduled snapshot may take that long
BEHIND_ENTRIES = 5000
SLOW_SYNC_S = 0.25
NEW_NS = 600 * 10**9  # for so long a cluster is being set up
AWAITED_MAX = 6  # nodes named in a sentence


def without_leader(answers: Sequence[Answer], view: ClusterStatus | None) -> Finding:
    """Return why no leader has answered. The cluster is unavailable unless it may be working."""
    if refusal := credential_refusal(answers):
        return Finding(State.DEGRADED, "KEY_REFUSED", refusal.message)
    if view is None and any(answer.code is Code.UNAUTHENTICATED for answer in answers):
        text = "masters run, but with another key than the one in this machine's key file"
        return Finding(State.DEGRADED, "KEY_REFUSED", text)
    if (named := named_leader(answers)) is not None:
        text = f"master {named.id} at {named.address} leads, as other masters say, but it does "
        return Finding(State.DEGRADED, "LEADER_SILENT", text + "not answer this machine")
    answering = sum(a.status is not None and is_member(a.status, view) for a in answers)
    members = len(view.masters) if view is not None else len(answers)
    text = "no master leads"
    if answering <= members // 2:
        needed = "1 is" if members < 2 else f"{members // 2 + 1} are"
        text += f": {answering} of {counted(members, 'master')} answer, {needed} needed"
    if not answering:
        text += "; if they run, check the network and `masters` in this machine's client.toml"
    return Finding(State.UNAVAILABLE, "NO_LEADER", text)


def of_each(answers: Sequence[Answer], view: ClusterStatus | None) -> Iterator[Finding]:
    """Report what each master's answer shows, with or without a leader."""
    first: dict[int, Answer] = {}
    for answer in answers:
        status = answer.status
        if status is None or view is None:
            yield _silent(answer, view)
        elif _is_of_another_cluster(answer, status, view):
            text = f"{_name(answer, status)} has another file system than master {view.master}, and"
            text += " clients may get either: stop one, see docs/operate/backup.md"
            yield Finding(State.DEGRADED, "OTHER_CLUSTER", text, answer.address)
        elif not is_member(status, view):
            text = f"{_name(answer, status)} runs but is no member: "
            text += "stop it and take it out of client.toml, or add it"
            yield Finding(State.SAFE, "NO_MEMBER", text)
        elif (twin := first.setdefault(status.master, answer)) is answer:
            yield from about(answer.address, _member(answer, status, view))
        elif twin.status is not None and twin.status.started_ns != status.started_ns:
            text = f"master {status.master} runs at {twin.address} and at {answer.address}: "
            yield Finding(State.DEGRADED, "MASTER_CLONED", text + "stop the clone")
    clones = {(r.id, r.address): r for a in answers if a.status for r in a.status.refused}
    for refusal in clones.values():
        if refusal.role == "master":
            yield Finding(State.DEGRADED, "MASTER_CLONED", f"refused: {refusal.reason}")


def _name(answer: Answer, status: ClusterStatus) -> str:
    return f"master {status.master} at {answer.address}"


def _silent(answer: Answer, view: ClusterStatus | None) -> Finding:
    if view is None or any(m.address == answer.address for m in view.masters):
        text = f"master at {answer.address}: {answer.problem}"
        return Finding(State.DEGRADED, "MASTER_SILENT", text, answer.address)
    text = f"client.toml names a master at {answer.address}, which is no member and silent"
    text += ": take it out, or give its new address (`dfs master list`)"
    return Finding(State.SAFE, "NO_MEMBER", text)


def _is_of_another_cluster(answer: Answer, status: ClusterStatus, view: ClusterStatus) -> bool:
    if status.born_ns and view.born_ns and status.born_ns != view.born_ns:
        return True
    return answer.leads and not status.lacks_lease and not is_member(status, view)


def _member(answer: Answer, status: ClusterStatus, view: ClusterStatus) -> Iterator[Finding]:
    name, behind = _name(answer, status), view.commit_index - status.applied_index
    if behind > BEHIND_ENTRIES:
        text = f"{name}: {behind} entries of the log behind; if that stays, its log says why"
        yield Finding(State.DEGRADED, "MASTER_BEHIND", text)
    if status.disk is not None:
        yield from _disk(f"{name}: disk {status.disk.path}", status.disk, leads=answer.leads)


def _disk(name: str, disk: MasterDisk, *, leads: bool) -> Iterator[Finding]:
    left = f"{name}: {human_bytes(disk.free_bytes)} left"
    remedy = "raise `raft.map_size_bytes`" if disk.is_map_full else "free some space there"
    if disk.free_bytes <= disk.reserve_bytes:
        text = f"{left}, so new names are refused{'' if leads else ' when it leads'}; {remedy}"
        yield Finding(State.DEGRADED, "MASTER_DISK_FULL", text)
    elif disk.free_bytes <= 2 * disk.reserve_bytes:
        text = f"{left}; at {human_bytes(disk.reserve_bytes)} new names are refused; {remedy}"
        yield Finding(State.DEGRADED, "MASTER_DISK_NEARLY_FULL", text)
    elif disk.dump_lacks_bytes:
        text = f"{left}; its scheduled dumps need {human_bytes(disk.dump_lacks_bytes)} more"
        yield Finding(State.DEGRADED, "MASTER_DISK_NEARLY_FULL", text)
    if disk.lacks_inodes and disk.free_bytes > disk.reserve_bytes:
        text = f"{name}: {NO_INODES}, so dumps and copies of the state fail; {INODES_REMEDY}"
        yield Finding(State.DEGRADED, "MASTER_DISK_NEARLY_FULL", text)
    if disk.stalled_s >= STALLED_S:
        text = f"{name}: a write has not ended for {duration(disk.stalled_s)}"
        yield Finding(State.DEGRADED, "STALLED", text + ", so nothing can be changed" * leads)
    elif disk.sync_s >= SLOW_SYNC_S:
        yield Finding(State.SAFE, "DISK_SLOW", f"{name}: a sync takes {1000 * disk.sync_s:.0f} ms")


def of_leader(answers: Sequence[Answer], leader: ClusterStatus) -> Iterator[Finding]:
    """Report what only the leader knows of the masters."""
    yield from _missed(answers, leader)
    yield from _suspects(leader)
    yield from _clocks(leader)
    yield from _time(leader)
    yield from _refusing(leader)
    yield from _upgrade(leader)
    yield from _schedules(leader)
    yield from _evictions(leader)
    if leader.blocked_volumes:
        text = f"credentials cannot add data to {counted(leader.blocked_volumes, 'volume')}"
        yield Finding(State.SAFE, "VOLUMES_BLOCKED", f"{text}: `dfs volume list` says why")


def _missed(answers: Sequence[Answer], leader: ClusterStatus) -> Iterator[Finding]:
    """Report masters that the leader cannot reach, unless they did not answer us either."""
    silent = [answer.address for answer in answers if answer.status is None]
    missed = [m for m in leader.masters if not m.reachable and m.id != leader.master]
    for master in missed:
        if master.address not in silent:
            text = f"master {master.id} at {master.address}: not reachable from the leader"
            yield Finding(State.DEGRADED, "MASTER_UNREACHABLE", text, master.address)
    members = len(leader.masters)
    if missed and members - len(missed) == members // 2 + 1:
        text = f"{members - len(missed)} of {members} masters are up: one more loss stops all"
        yield Finding(State.DEGRADED, "BARE_MAJORITY", text)
    if members == 2:
        text = "there are two masters, and the loss of either stops all: add a third"
        yield Finding(State.SAFE, "TWO_MASTERS", text)


def _suspects(leader: ClusterStatus) -> Iterator[Finding]:
    for master in leader.masters:
        if master.suspect:
            text = f"master {master.id} at {master.address} is suspect: {master.suspect}; check it"
            yield Finding(State.DEGRADED, "MASTER_SUSPECT", text, master.address)


def _off(ahead_s: float) -> str:
    return f"{duration(abs(ahead_s))} {'ahead of' if ahead_s > 0 else 'behind'}"


def _clocks(leader: ClusterStatus) -> Iterator[Finding]:
    for master in leader.masters:
        if abs(master.clock_ahead_s) >= CLOCK_OFF_S:
            off = f"{_off(master.clock_ahead_s)} the other masters'"
            text = f"master {master.id} at {master.address}: its clock is {off}; set it (NTP)"
            yield Finding(State.DEGRADED, "CLOCK_OFF", text, master.address)
    ahead = sorted((s.clock_ahead_s for s in leader.servers if s.alive), key=abs)
    if ahead and abs(most_s := ahead[(len(ahead) - 1) // 2]) >= SERVERS_OFF_S:
        text = f"the masters' clocks are {_off(-most_s)} most chunkservers'; set them all (NTP)"
        yield Finding(State.DEGRADED, "CLOCK_OFF", text)


def _time(leader: ClusterStatus) -> Iterator[Finding]:
    time = leader.time
    if time is not None and time.ahead_s >= TIME_AHEAD_S:
        text = f"the cluster's time stands still, {_off(time.ahead_s)} the masters' clocks: "
        text += "correct them, or if they are right, run `dfs clock reset`"
        yield Finding(State.DEGRADED, "TIME_AHEAD", text)
    elif time is not None and time.doubted_s >= CLOCK_JUMP_NOTED_S:
        text = f"the cluster's time has jumped by {duration(time.doubted_s)}: the masters were "
        text += "stopped, or their clocks are wrong; the trash disregards that for "
        yield Finding(State.SAFE, "TIME_LEAPT", text + f"another {duration(time.doubted_for_s)}")


def _refusing(leader: ClusterStatus) -> Iterator[Finding]:
    """Report why a leader that answers takes no changes, or no further clients."""
    if leader.recovering:
        text = f"recovering from {leader.recovering}: nothing can be changed (dfs meta recovered)"
        yield Finding(State.DEGRADED, "RECOVERING", text)
    if leader.lacks_lease:
        text = f"master {leader.master} leads, but serves nobody until most masters confirm that"
        yield Finding(State.DEGRADED, "LEADER_UNCONFIRMED", text)
    if 0 < leader.max_sessions <= leader.sessions:
        text = f"all {leader.max_sessions} sessions are in use, so no further client can begin: "
        yield Finding(State.DEGRADED, "SESSIONS_FULL", text + "raise `limits.max_sessions`")


def _upgrade(status: ClusterStatus) -> Iterator[Finding]:
    awaited = status.level_awaits
    is_new = status.time is not None and 0 <= status.time.clock_ns - status.born_ns < NEW_NS
    # A new cluster's level rises, too, once all its nodes have been started.
    if awaited and not (is_new and all(node.endswith("(away)") for node in awaited)):
        more = f" and {len(awaited) - AWAITED_MAX} more" if len(awaited) > AWAITED_MAX else ""
        text = f"an upgrade is not finished: it waits for {', '.join(awaited[:AWAITED_MAX])}{more}"
        yield Finding(State.SAFE, "UPGRADE", text)


def _schedules(status: ClusterStatus) -> Iterator[Finding]:
    history = status.history
    if history is not None and (history.problem or history.late_s >= LATE_S):
        late = f"{duration(history.late_s)} late" if history.late_s >= 1 else "late"
        why = history.problem or "the leader's log says why"
        yield Finding(State.DEGRADED, "SNAPSHOT_LATE", f"a scheduled snapshot is {late}: {why}")


def _evictions(status: ClusterStatus) -> Iterator[Finding]:
    evicted = () if status.history is None else status.history.evicted
    for reason in Eviction:
        days = [day for day in evicted if day.reason == reason]
        names, snapshots = sum(day.names for day in days), sum(day.snapshots for day in days)
        what = [f"{counted(names, 'name')} of the trash"] * bool(names)
        if snapshots:
            last = [day.snapshot for day in days if day.snapshot][-1]
            what.append(f"{counted(snapshots, 'snapshot')} (the last one was {last})")
        if what:
            text = f"removed early in the last week, since {reason.text}: {' and '.join(what)}"
            yield Finding(State.SAFE, "REMOVED_EARLY", text)
