"""Makes a plan from a profile and a seed: the workloads, the cluster and the faults.

A profile defines what may happen, and the seed chooses from it. This is swarm testing: each run has
only a few random kinds of faults, and random settings. Runs with many faults of few kinds reach
more states than runs with a few faults of every kind.
"""

import math
import random
from dataclasses import dataclass, replace

from tests.simulation.cluster import Knobs
from tests.simulation.faults import of_families
from tests.simulation.faults.packs import NEEDS
from tests.simulation.plan import BASE_KNOBS, Packing, Plan, Strike

ALWAYS = ("masters", "chunkservers", "clients", "links", "clocks")
DISKS = ("power", "disks", "master disks")
BEFALL_CLIENTS = ("clients", "client deaths", "links", "snapshots")
KINDS_MAX = 6
LOSS_STALL_MAX_S = 4.0  # C6 allows 3 for the loss; what was lost may return in the middle of that
GAP_MIN_S, GAP_MAX_S = 0.5, 8.0
CODES = ((0, 0), (2, 1), (2, 2), (3, 1), (3, 2), (2, 3), (4, 2), (3, 3))
TIER_SERVERS = 3
DISK_CACHE_SIZES = (2 << 20, 16 << 20, 16 << 20)  # the smallest has room for 15 blocks


@dataclass(frozen=True)
class Profile:
    """`focus`: every run has at least one kind of fault from each of these families."""

    name: str
    about: str
    workloads: tuple[str, ...]
    families: tuple[str, ...] = ALWAYS
    focus: tuple[str, ...] = ()
    seconds: float = 60.0
    clients_max: int = 3
    session_ttl_s: float = 20.0
    reap_batches: tuple[int, int] = (2, 256)  # range of the number of orphans freed per second
    stall_max_s: float = math.inf  # if finite, Raft has its usual times
    shares_machines: bool = False  # whether there are two chunkservers on each
    caches_in: tuple[str, ...] = ()  # seeds run these profiles in turn, with disk caches
    limited_in: tuple[tuple[str, str], ...] = ()  # the same, each with that `Plan.credential`
    indexing_in: tuple[str, ...] = ()  # the same, with replicas that are soon in the disks' indexes
    sharded_in: tuple[str, ...] = ()  # the same, through routers, with further shards
    reporting_in: tuple[str, ...] = ()  # the same, with full reports that take many seconds
    ailing_in: tuple[str, ...] = ()  # the same, with this profile's faults in place of theirs
    lanes_in: tuple[str, ...] = ()  # the same, with clients that read on lanes


PROFILES = {
    profile.name: profile
    for profile in (
        Profile(
            "trees",
            "each client in a tree of its own, knowing every answer; shared files in turn",
            ("trees",),
            (*ALWAYS, *DISKS, "everything", "operations", "members", "client deaths"),
        ),
        Profile(
            "namespace",
            "storms on few names; linearizable",
            ("namespace",),
            (*ALWAYS, "everything", "operations", "members", "client deaths", "blackout"),
            clients_max=4,
        ),
        Profile(
            "orphans",
            "files unlinked while open; trees built and torn down",
            ("orphans", "teardown"),
            (*ALWAYS, *DISKS, "everything", "client deaths"),
            reap_batches=(16, 256),
        ),
        Profile(
            "sessions",
            "clients away for longer than their sessions live, storms on names beside",
            ("sessions", "namespace"),
            ("masters", "clients", "client deaths", "links", "clocks"),
            session_ttl_s=5.0,
        ),
        Profile(
            "locks",
            "programs of all clients lock the same files; clients that lose their sessions",
            ("locks",),
            ("masters", "clients", "client deaths", "links", "clocks"),
            clients_max=4,
            session_ttl_s=5.0,
        ),
        Profile(
            "clones",
            "files that share chunks, written and cut; others read along",
            ("clones",),
            (*ALWAYS, *DISKS, "client deaths"),
        ),
        Profile(
            "snapshots",
            "snapshots are taken, read and removed beside writers; each is one moment, and stays",
            ("snapshots",),
            (*ALWAYS, *DISKS, "everything", "operations", "client deaths", "blackout", "snapshots"),
            focus=("snapshots",),
            seconds=40.0,
        ),
        Profile(
            "overlays",
            "small changes between frequent snapshots; what was synced stays",
            ("overlays",),
            (*ALWAYS, *DISKS, "everything", "client deaths", "blackout"),
            seconds=30.0,
        ),
        Profile(
            "packs",
            "similar files are written, cloned, changed and deleted, and packed all the time",
            ("packs",),
            (*ALWAYS, *DISKS, "everything", "operations", "client deaths", "blackout", "packs"),
            focus=("packs",),
            seconds=40.0,
        ),
        Profile(
            "tenants",
            "other profiles in turn, with credentials; another tenant sends foreign numbers",
            ("rogue",),
            ("masters",),
            seconds=30.0,
            limited_in=(
                ("namespace", "root"),
                ("overlays", "user"),
                ("locks", "squashed"),
                ("trees", "root"),
                ("clones", "squashed"),
                ("orphans", "root"),
                ("turns", "user"),
                ("blocks", "user"),
                ("sessions", "root"),
            ),
        ),
        Profile(
            "disk-cache",
            "other profiles in turn, with clients whose disk caches are damaged and lose power",
            ("rereads",),
            ("disk caches",),
            seconds=30.0,
            caches_in=(
                "packs",
                "turns",
                "overlays",
                "blocks",
                "clones",
                "snapshots",
                "logs",
                "trees",
                "folders",
            ),
        ),
        Profile(
            "shards",
            "other profiles in turn in shard 0; moves, volumes and snapshots across further shards",
            (),
            seconds=40.0,
            sharded_in=("namespace", "locks", "sessions"),
        ),
        Profile(
            "lanes",
            "other profiles in turn, with clients that read on lanes",
            (),
            seconds=30.0,
            lanes_in=(
                "blocks",
                "overlays",
                "packs",
                "turns",
                "logs",
                "clones",
                "trees",
                "tenants",
                "sick-chunkservers",
                "streams",
            ),
        ),
        Profile(
            "indexes",
            "other profiles in turn, with chunkservers that start from their indexes of headers",
            (),
            seconds=40.0,
            indexing_in=("blocks", "blackout", "packs", "overlays", "trees"),
        ),
        Profile(
            "slow-reports",
            "other profiles in turn, while the chunkservers' full reports take many seconds",
            (),
            seconds=40.0,
            reporting_in=("blocks", "packs", "logs", "machines", "overlays", "blackout", "losses"),
        ),
        Profile(
            "feed",
            "readers copy names and sizes from the feed, and go on from their cursors",
            ("feed",),
            (*ALWAYS, "everything", "operations", "members", "client deaths"),
            focus=("masters",),
            seconds=40.0,
        ),
        Profile(
            "objects",
            "S3 gateways in all clients, on few objects",
            ("objects",),
            (*ALWAYS, "everything", "client deaths"),
            seconds=40.0,
        ),
        Profile(
            "blocks",
            "overwrites of shared blocks; each block a register",
            ("blocks",),
            (*ALWAYS, *DISKS, "everything", "operations", "client deaths"),
            clients_max=4,
        ),
        Profile(
            "logs",
            "append-only logs read along; prefixes of dead clients",
            ("logs",),
            (*ALWAYS, *DISKS, "everything", "operations", "client deaths"),
            focus=("client deaths",),
        ),
        Profile(
            "copies",
            "bursts of small new files, which travel in batches",
            ("copies",),
            (*ALWAYS, *DISKS, "everything", "client deaths", "blackout"),
            focus=("chunkservers",),
        ),
        Profile(
            "turns",
            "files changed in turn: cuts, growth, holes, ends of chunks",
            ("turns",),
            (*ALWAYS, *DISKS, "everything", "operations", "client deaths"),
        ),
        Profile(
            "folders",
            "small files read in order and prefetched, while single ones change",
            ("folders",),
            (*ALWAYS, *DISKS, "everything", "operations", "client deaths"),
        ),
        Profile(
            "streams",
            "big sequential streams through failing chains",
            ("streams",),
            ("masters", "chunkservers", *DISKS, "links"),
            focus=("chunkservers",),
            clients_max=2,
        ),
        Profile(
            "blackout",
            "the power of everything fails; what was synced is there",
            ("blocks", "logs"),
            ("masters", "blackout", "chunkservers", "clocks"),
            focus=("blackout",),
        ),
        Profile(
            "sick-chunkservers",
            "other profiles in turn; one chunkserver is slow, hung or unsteady, or all are busy",
            (),
            ("sick chunkservers",),
            seconds=40.0,
            ailing_in=("blocks", "snapshots", "logs", "packs", "copies", "overlays", "turns"),
        ),
        Profile(
            "sick-masters",
            "one master at a time is slow, hung or unsteady; a sound one takes over",
            ("namespace", "logs"),
            ("sick masters",),
            seconds=40.0,
        ),
        Profile(
            "sick-reads",
            "a replica answers late, or a cache's disk is sick; readers go on",
            ("blocks", "folders"),
            ("sick reads",),
            seconds=30.0,
        ),
        Profile(
            "members",
            "masters come, go and are replaced; everything is drained and restarted",
            ("namespace", "logs"),
            ("masters", "members", "operations", "clients", "client deaths", "clocks"),
            focus=("members", "operations"),
        ),
        Profile(
            "machines",
            "two chunkservers on each machine, which gets one copy or piece",
            ("logs",),
            (*ALWAYS, *DISKS, "everything", "operations"),
            focus=("chunkservers", "operations"),
            seconds=40.0,
            shares_machines=True,
        ),
        Profile(
            "losses",
            "a master, a chunkserver or a disk is lost, one at a time; nobody waits for long (C6)",
            ("trees",),
            ("losses", "power", "disks"),
            focus=("losses",),
            stall_max_s=LOSS_STALL_MAX_S,
        ),
        Profile(
            "double-losses",
            "a master and a chunkserver are lost at a time; nobody waits for very long",
            ("trees",),
            ("double losses",),
            stall_max_s=10.0,
        ),
    )
}


def draw(
    profile_name: str,
    seed: int,
    *,
    seconds: float | None = None,
    faults: tuple[str, ...] = (),
    packs: bool = True,
) -> Plan:
    """Return the plan of that seed. With `faults`, only these kinds occur.

    Without `packs` nothing is packed, and the rest of the plan is the same.
    """
    profile = PROFILES[profile_name]
    chance = random.Random(f"{profile.name}/{seed}")
    seconds = profile.seconds if seconds is None else seconds
    if profile.limited_in:
        other, credential = profile.limited_in[seed % len(profile.limited_in)]
        plan = draw(other, seed, seconds=seconds, faults=faults, packs=packs)
        strikes = (*plan.strikes, *_strikes(profile, seed, chance, seconds, faults)[:2])
        return replace(
            plan,
            profile=profile.name,
            workloads=(*plan.workloads, *profile.workloads),
            strikes=tuple(sorted(strikes, key=lambda strike: strike.at_s)),
            credential=credential,
        )
    if profile.sharded_in:
        other = profile.sharded_in[seed % len(profile.sharded_in)]
        plan = draw(other, seed, seconds=seconds, faults=faults, packs=False)
        return replace(plan, profile=profile.name, shards=chance.choice((3, 3, 4)))
    if profile.lanes_in:
        other = profile.lanes_in[seed % len(profile.lanes_in)]
        plan = draw(other, seed, seconds=seconds, faults=faults, packs=packs)
        knobs = replace(plan.knobs, read_cache_bytes=0)
        return replace(plan, profile=profile.name, knobs=knobs, mount_lanes=True)
    if profile.indexing_in:
        other = profile.indexing_in[seed % len(profile.indexing_in)]
        plan = draw(other, seed, seconds=seconds, faults=faults, packs=packs)
        knobs = replace(plan.knobs, rest_after_s=chance.choice((0.3, 1.0)), index_after_replicas=1)
        return replace(plan, profile=profile.name, knobs=knobs)
    if profile.reporting_in:
        other = profile.reporting_in[seed % len(profile.reporting_in)]
        plan = draw(other, seed, seconds=seconds, faults=faults, packs=packs)
        knobs = replace(plan.knobs, report_page=chance.choice((1, 3)), report_pages_per_s=3.0)
        return replace(plan, profile=profile.name, knobs=knobs)
    if profile.ailing_in:
        other = profile.ailing_in[seed % len(profile.ailing_in)]
        kinds = faults or tuple(of_families(profile.families))
        plan = draw(other, seed, seconds=seconds, faults=kinds, packs=packs)
        return replace(plan, profile=profile.name)
    if profile.caches_in:
        other = profile.caches_in[seed % len(profile.caches_in)]
        plan = draw(other, seed, seconds=seconds, faults=faults, packs=packs)
        strikes = (*plan.strikes, *_strikes(profile, seed, chance, seconds, faults))
        ordered = tuple(sorted(strikes, key=lambda strike: strike.at_s))
        knobs = replace(
            plan.knobs,
            disk_cache_bytes=chance.choice(DISK_CACHE_SIZES),
            read_cache_bytes=chance.choice((0, 512 << 10)),
        )
        plan = replace(plan, workloads=(*plan.workloads, *profile.workloads))
        return replace(plan, profile=profile.name, knobs=knobs, strikes=ordered)
    plan = _own_plan(profile, seed, chance, seconds, faults)
    return _with_packing(plan, strikes=not faults) if packs else plan


def _own_plan(
    profile: Profile, seed: int, chance: random.Random, seconds: float, faults: tuple[str, ...]
) -> Plan:
    """The plan of a profile that runs no other one."""
    plan = Plan(
        seed=seed,
        profile=profile.name,
        masters=chance.choice((3, 3, 3, 5)),
        chunkservers=chance.choice((3, 3, 4, 4, 5, 6)),
        clients=chance.randint(2, profile.clients_max),
        seconds=seconds,
        knobs=replace(_knobs(profile, chance), repair_grace_s=_grace_s(profile, seed)),
        workloads=profile.workloads,
        strikes=_strikes(profile, seed, chance, seconds, faults),
        stall_max_s=profile.stall_max_s,
    )
    if profile.shares_machines:
        knobs = replace(plan.knobs, machines=chance.choice((3, 3, 4)))
        plan = replace(plan, knobs=knobs, chunkservers=2 * knobs.machines)
    return _with_leases(plan)


def with_mirror(plan: Plan) -> Plan:
    """Add a second site. Each mark pauses the writers, and waits for all servers with new data."""
    gap_s = random.Random(f"{plan.profile}/{plan.seed}/mirror").choice((1.0, 2.0, 5.0))
    return replace(plan, mirror=True, knobs=replace(plan.knobs, mark_gap_s=gap_s))


def _with_packing(plan: Plan, *, strikes: bool) -> Plan:
    """Draw how the run packs. With `strikes`, add a few faults that aim at packs."""
    chance = random.Random(f"{plan.profile}/{plan.seed}/packing")
    servers = range(1, (plan.knobs.machines or plan.chunkservers) + 1)  # one of each machine
    is_main = "packs" in plan.workloads
    codes = [code for code in CODES if sum(code) <= len(servers)]
    has_tier, key = len(servers) > TIER_SERVERS and chance.random() < 0.3, chance.random() < 0.4
    packing = Packing(
        codes=tuple(chance.choices(codes, k=3)),
        tier=tuple(sorted(chance.sample(servers, TIER_SERVERS))) if has_tier else (),
        key=key,
        bucket=key and chance.random() < 0.6,
        orders_per_s=1.0 if is_main else 0.25,
        dump_at_s=round(chance.uniform(0, plan.seconds), 3) if chance.random() < 0.3 else None,
    )
    knobs = replace(
        plan.knobs,
        pack_bytes=chance.choice((300 << 10, 1 << 20, 4 << 20)),
        coded_pack_bytes=chance.choice((1 << 10, 32 << 10)),
        pack_interval_s=chance.choice((2.0, 10.0)),
        busy_hour_s=chance.choice((1.0, 3600.0)),
        quiet_s=8.0,
    )
    aimed: list[Strike] = []
    if strikes and not is_main and plan.stall_max_s == math.inf:
        families = PROFILES[plan.profile].families
        kinds = [k for k in of_families(["packs"]) if NEEDS.get(k, "masters") in families]
        for kind in chance.sample(kinds, min(len(kinds), chance.randint(0, 2))):
            at_s = round(chance.uniform(0, plan.seconds), 3)
            aimed.append(Strike(at_s, kind, chance.randrange(1 << 32)))
    ordered = tuple(sorted((*plan.strikes, *aimed), key=lambda strike: strike.at_s))
    return replace(plan, packing=packing, knobs=knobs, strikes=ordered)


def _with_leases(plan: Plan) -> Plan:
    """Draw whether the masters keep small files, and whether clients commit before they answer.

    A client owns what it changes. If it is silent for longer than a lease lives, and another client
    wants the same, the masters end its session. Then the client loses what is not committed.
    """
    chance = random.Random(f"{plan.profile}/{plan.seed}/leases")
    small_files, behind = chance.random() < 0.5, chance.random() < 0.7
    befall_clients = of_families(BEFALL_CLIENTS)
    ends = any(strike.kind in befall_clients for strike in plan.strikes)
    knobs = replace(plan.knobs, small_files=small_files, sync=not behind)
    return replace(plan, knobs=knobs, sessions_end=ends)


def _knobs(profile: Profile, chance: random.Random) -> Knobs:
    keep = chance.choice([5, 100])
    paces = [1.0, 1.0, 2.0] if profile.stall_max_s == math.inf else [1.0]
    return replace(
        BASE_KNOBS,
        compact_entries=chance.choice([10, 40, 200]) + keep,
        keep_entries=keep,
        session_ttl_s=profile.session_ttl_s,
        packet_bytes=chance.choice([65_536, 256 << 10]),
        reap_batch=chance.choice(profile.reap_batches),
        raft_pace=chance.choice(paces),
        batch_bytes=chance.choice([256 << 10, 4 << 20]),
        inline_flush_below_s=chance.choice([0.0, 0.004]),
        # One at a time, each call waits for those before it as well.
        submits_in_flight=chance.choice([1, 4] if profile.stall_max_s == math.inf else [4, 4]),
        write_window_bytes=chance.choice([256 << 10, 1 << 20]),
        read_cache_bytes=chance.choice([0, 128 << 20]),
    )


def _grace_s(profile: Profile, seed: int) -> float:
    """Return the time until dead servers are replaced.

    It is usually longer than any absence, and sometimes so short that servers are replaced.
    """
    return random.Random(f"{profile.name}/{seed}/grace").choice((3.0, 20.0, 20.0))


def _kinds(profile: Profile, seed: int, many: int) -> list[str]:
    """So many of the kinds of its families, and one of each that it focuses on.

    Each kind has a rank of its own in each seed, and the first are taken: a kind that is new
    displaces others in few seeds and leaves the rest as they were.
    """
    ranks = {
        name: random.Random(f"{profile.name}/{seed}/{name}").random()
        for name in of_families(profile.families)
    }
    chosen = sorted(ranks, key=ranks.__getitem__)[:many]
    chosen += [min(of_families([family]), key=ranks.__getitem__) for family in profile.focus]
    return chosen


def _strikes(
    profile: Profile,
    seed: int,
    chance: random.Random,
    seconds: float,
    faults: tuple[str, ...],
) -> tuple[Strike, ...]:
    many = chance.randint(1, KINDS_MAX)
    chosen = list(faults) or _kinds(profile, seed, many)
    found: list[Strike] = []
    at_s = chance.uniform(0.0, GAP_MAX_S)
    pace = chance.choice((0.5, 1.0, 2.0))
    while at_s < seconds:
        found.append(Strike(round(at_s, 3), chance.choice(chosen), chance.randrange(1 << 32)))
        at_s += chance.uniform(GAP_MIN_S, GAP_MAX_S) * pace
    return tuple(found)
