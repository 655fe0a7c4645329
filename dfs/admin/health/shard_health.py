"""Asks the masters of all shards, and judges the cluster as a whole: the worst state counts.

Beside each shard's own findings (`dfs.admin.health.assessment`) there are those about how the
shards fit together. A cluster of one shard is asked and judged as if shards did not exist.
"""

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import replace

import trio

from dfs import config
from dfs.admin import shards
from dfs.admin.health.assessment import judge
from dfs.admin.health.findings import Finding, Health, State, about
from dfs.client.masters.direct_queries import Answer, best_view, leader_among
from dfs.messages.cluster import ClusterStatus
from dfs.messages.mirror import Role
from dfs.messages.shards import Shard

NUMBERS_WARNED = 0.5  # of a shard's inode numbers

Ask = Callable[[config.Client], Awaitable[Sequence[Answer]]]
ByShard = Mapping[int, Sequence[Answer]]


async def ask_shards(ask: Ask, settings: config.Client) -> dict[int, Sequence[Answer]]:
    """Ask the configured masters, and then those of all shards that they know of."""
    first = await ask(settings)
    found = {settings.shard: first}

    async def ask_one(shard: Shard) -> None:
        found[shard.number] = await ask(shards.settings_of(settings, shard))

    async with trio.open_nursery() as nursery:
        for shard in shards.others_in(best_view(first)).shards:
            nursery.start_soon(ask_one, shard)
    return dict(sorted(found.items()))


def judge_shards(answers: ByShard) -> Health:
    """Return the health of all shards together. With several, each finding names its shard."""
    each = {number: judge_shard(of_one) for number, of_one in answers.items()}
    if len(each) == 1:
        return next(iter(each.values()))
    home, found = _leading(answers[0]), list[Finding]()
    for number, health in each.items():
        status, own = _leading(answers[number]), list(health.findings)
        if number and home is not None and status is not None:
            own += _beside(home, status, number)
        name = f"shard {number}"
        found += about(name, (replace(one, text=f"{name}: {one.text}") for one in own))
    found.sort(key=lambda finding: -finding.state)
    working = [health.state < State.UNAVAILABLE for health in each.values()]
    return Health(
        state=found[0].state if found else State.SAFE,
        findings=tuple(found),
        is_seen=all(health.is_seen for health in each.values()),
        is_partial=any(working),
    )


def judge_shard(answers: Sequence[Answer]) -> Health:
    """Like `judge`, with the findings about a shard's region and inode numbers."""
    health, status = judge(answers), _leading(answers)
    found = [*health.findings, *(_of_shard(status) if status else ())]
    found.sort(key=lambda finding: -finding.state)
    return replace(health, state=found[0].state if found else State.SAFE, findings=tuple(found))


def _leading(answers: Sequence[Answer]) -> ClusterStatus | None:
    leader = leader_among(answers)
    return leader.status if leader is not None else None


def _of_shard(status: ClusterStatus) -> Iterator[Finding]:
    if (shard := status.shard) is None:
        return
    if others := [region for region in shard.bound_to if region != shard.region]:
        says = f"the region {shard.region!r}" if shard.region else "no region"
        text = f"volumes here are bound to the region {others[0]!r}, and the leader names {says}"
        yield Finding(State.DEGRADED, "WRONG_REGION", f"{text}: see `region` in its configuration")
    if shard.moving:
        text = "a volume is read-only while it moves (`dfs volume list`). If that command has"
        text += " ended, repeat `dfs volume move`, or add --abort"
        yield Finding(State.SAFE, "VOLUME_MOVING", text)
    if shard.numbers_used >= NUMBERS_WARNED and (shard.number or shard.others.shards):
        text = f"{shard.numbers_used:.0%} of its inode numbers are used"
        yield Finding(State.DEGRADED, "INODE_NUMBERS_LOW", f"{text}: put new volumes elsewhere")


def _beside(home: ClusterStatus, status: ClusterStatus, number: int) -> Iterator[Finding]:
    """Compare a shard with what shard 0 knows of it, and with shard 0's settings."""
    known = shards.others_in(home).find(number)
    if known is None or home.shard is None or status.shard is None:
        return
    if status.born_ns != known.born_ns:
        text = "its masters lack its state: were they started on empty disks? Load a dump"
        yield Finding(State.UNAVAILABLE, "SHARD_REPLACED", text)
        return
    if sorted(known.masters) != sorted(master.address for master in status.masters):
        text = "shard 0 has other addresses of its masters: run `dfs shard sync`"
        yield Finding(State.DEGRADED, "SHARD_DIFFERS", text)
    is_mirror = any(one.mirror and one.mirror.site.role == Role.MIRROR for one in (home, status))
    theirs = dict(home.shard.settings)
    differing = [what for what, checksum in status.shard.settings if theirs.get(what) != checksum]
    if differing and not is_mirror:
        text = f"its {', '.join(differing)} differ from shard 0's: run `dfs shard sync`"
        yield Finding(State.DEGRADED, "SHARD_DIFFERS", text)
    if _role_of(status) != _role_of(home):
        text = f"it is {_role_of(status)}, and shard 0 {_role_of(home)}: see `dfs mirror status`"
        yield Finding(State.DEGRADED, "SHARD_DIFFERS", text)
    if _is_audited(home) and not _is_audited(status) and number not in home.shard.unaudited:
        text = f"its audit trail is off, unlike shard 0's: `dfs audit on --shard {number}`"
        yield Finding(State.DEGRADED, "SHARD_DIFFERS", text)


def _role_of(status: ClusterStatus) -> str:
    role = status.mirror.site.role if status.mirror else None
    return "a mirror" if role == Role.MIRROR else "mirrored" if role else "not mirrored"


def _is_audited(status: ClusterStatus) -> bool:
    return status.audit is not None and status.audit.settings.is_on
