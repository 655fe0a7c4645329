"""Judges what processes report about their wrapped keys, for `dfs.admin.health.assessment`.

One cause gets one finding, however many processes and keys it concerns. `pack_health` says which
classes cannot be read as a result.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from dfs.admin.formatting import duration
from dfs.admin.health.findings import Finding, State
from dfs.messages.cluster import ClusterStatus
from dfs.messages.kms import KeyState

NAMED_MAX = 4


class Holder(NamedTuple):
    """A process, and one of its keys."""

    process: str
    key: KeyState


def class_keys(status: ClusterStatus) -> Iterator[Holder]:
    """Yield the wrapped keys of the live chunkservers."""
    for server in status.servers:
        storage = server.setup.storage if server.alive and server.setup else None
        for key in storage.wrapped_keys if storage else ():
            yield Holder(f"chunkserver {server.id}", key)


def failing_key_ids(status: ClusterStatus) -> Iterator[Holder]:
    for report in status.gateway_keys:
        for key in report.failing:
            yield Holder(report.gateway, key)


def of_keys(status: ClusterStatus) -> Iterator[Finding]:
    in_gateways = list(failing_key_ids(status))
    by_problem: dict[str, list[Holder]] = {}
    for holder in (*class_keys(status), *in_gateways):
        if holder.key.problem:
            by_problem.setdefault(holder.key.problem, []).append(holder)
    now_ns = status.time.clock_ns if status.time else 0
    for problem, holders in by_problem.items():
        yield Finding(State.DEGRADED, "KMS_FAILING", f"{problem}; {_effect(holders, now_ns)}")
    if missing := [holder for holder in in_gateways if holder.key.is_missing]:
        text = f"objects with the key id {_listed(one.key.name for one in missing)} get 503"
        text += f" from {_listed(one.process for one in missing)}"
        yield Finding(State.ENDANGERED, "KMS_KEY_MISSING", text)


def _effect(holders: list[Holder], now_ns: int) -> str:
    text = f"{_listed(one.process for one in holders)} cannot unwrap"
    text += f" {_listed(one.key.name for one in holders)}"
    ends = [one.key.expires_ns for one in holders if one.key.expires_ns]
    if not ends:
        return text
    return f"{text}; keys in memory expire in {duration((min(ends) - now_ns) / 1e9)}"


def _listed(names: Iterable[str]) -> str:
    distinct = list(dict.fromkeys(names))
    others = " and others" if len(distinct) > NAMED_MAX else ""
    return ", ".join(distinct[:NAMED_MAX]) + others
