"""Plans and reports of erasures, as lines for people and as JSON."""

import os
from collections.abc import Iterator, Sequence
from types import MappingProxyType
from typing import Any

from dfs.admin.formatting import counted, human_bytes, table
from dfs.cli import output
from dfs.errors import printable, text_of
from dfs.messages.erasure import Amount, ErasurePlan, ErasureReport, KeptFile, Outcome, Reason

REASONS = MappingProxyType(
    {
        Reason.ELSEWHERE: "was moved or linked here",
        Reason.SHARES_DATA: "shares data with an erased file",
        Reason.VERSION: "may be an earlier version or a moved copy",
        Reason.DIRECTORY: "stays in snapshots that have a kept file in it",
        Reason.OWNED: "belongs to the person",
        Reason.STAYED: "is locked, or was moved or made during the erasure",
    }
)


def _word(value: Outcome | Reason, between: str = "-") -> str:
    return value.name.lower().replace("_", between)


def path_text(path: bytes) -> str:
    """No name may forge a line of what somebody is about to confirm."""
    return printable(text_of(path))


def amount_text(amount: Amount) -> str:
    directories = f"{amount.directories:,} director{'y' if amount.directories == 1 else 'ies'}"
    return f"{counted(amount.files, 'file')} ({human_bytes(amount.size_bytes)}) and {directories}"


def state_of(report: ErasureReport) -> str:
    return "pending" if report.is_pending else "erased" if report.is_complete else "kept"


def _more(shown: Sequence[object], count: int) -> list[str]:
    return [f"  and {count - len(shown):,} more"] * (count > len(shown))


def _kept_lines(kept: Sequence[KeptFile], count: int) -> Iterator[str]:
    for one in kept:
        where = path_text(one.path) if one.path else f"inode {one.inode}"
        when = "" if one.is_present else " (in the trash or in snapshots)"
        yield f"  {where}{when}: {REASONS[one.reason]}"
    yield from _more(kept, count)


def plan_lines(paths: Sequence[bytes], plan: ErasurePlan) -> Iterator[str]:
    yield f"to erase: {', '.join(map(path_text, paths)) or 'no further path'}"
    yield f"  {amount_text(plan.amount)}, with all versions"
    names = f"{counted(plan.present_names, 'name')} now, {plan.trash_names:,} in the trash"
    yield f"  {names}, in {counted(plan.snapshots, 'snapshot')}"
    if plan.records:
        yield f"  {counted(plan.records, 'record')} of gateways, such as shares and comments"
    if plan.owners:
        yield "  owners: " + ", ".join(f"uid {uid} ({n:,})" for uid, n in plan.owners.items())
    if plan.earlier_paths:
        yield "they also vanish from their earlier paths:"
        yield from (f"  {path_text(path)}" for path in plan.earlier_paths)
        yield from _more(plan.earlier_paths, plan.earlier_count)
    if plan.kept:
        yield "to keep:"
        yield from _kept_lines(plan.kept, plan.kept_count)
    yield from _cache_lines(plan.cached_until_ns)


def _cache_lines(until_ns: int) -> Iterator[str]:
    if until_ns:
        until = output.timestamp(until_ns)
        yield f"an edge cache or CDN may serve public files of it until {until}: purge that cache"


def cleaning_lines(report: ErasureReport) -> list[str]:
    if not report.cleaning_ns:
        return []
    due = output.timestamp(report.cleaning_ns)
    return [f"the cleaning begins by {due}, or with `dfs erasure {report.id} --now`"]


def report_lines(report: ErasureReport) -> Iterator[str]:
    begun = output.timestamp(report.begun_ns)
    yield f"erasure {report.id}, begun {begun}: {amount_text(report.amount)}"
    rows = [
        [f"  {one.place}", _word(one.outcome, " "), printable(one.text)] for one in report.places
    ]
    yield from table(rows)
    yield from cleaning_lines(report)
    yield from _cache_lines(report.cached_until_ns)
    if report.kept:
        yield "kept:"
        yield from _kept_lines(report.kept, report.kept_count)


def _amount_json(amount: Amount) -> dict[str, int]:
    return {"files": amount.files, "directories": amount.directories, "bytes": amount.size_bytes}


def _kept_json(kept: Sequence[KeptFile], count: int) -> dict[str, Any]:
    files = [
        {
            "path": os.fsdecode(one.path) or None,
            "inode": one.inode,
            "reason": _word(one.reason),
            "present": one.is_present,
        }
        for one in kept
    ]
    return {"kept": files, "kept_count": count}


def plan_json(paths: Sequence[bytes], plan: ErasurePlan) -> dict[str, Any]:
    return {
        "paths": list(map(os.fsdecode, paths)),
        **_amount_json(plan.amount),
        "present_names": plan.present_names,
        "trash_names": plan.trash_names,
        "snapshots": plan.snapshots,
        "gateway_records": plan.records,
        "owners": [{"uid": uid, "inodes": count} for uid, count in plan.owners.items()],
        "earlier_paths": list(map(os.fsdecode, plan.earlier_paths)),
        "earlier_count": plan.earlier_count,
        **_kept_json(plan.kept, plan.kept_count),
        "refusal": plan.refusal or None,
        "cached_until_ns": plan.cached_until_ns or None,
    }


def report_json(report: ErasureReport) -> dict[str, Any]:
    return {
        "id": report.id,
        "state": state_of(report),
        "begun_ns": report.begun_ns,
        "cleaning_ns": report.cleaning_ns or None,
        "cached_until_ns": report.cached_until_ns or None,
        **_amount_json(report.amount),
        "places": [
            {"place": one.place.value, "state": _word(one.outcome), "text": one.text}
            for one in report.places
        ],
        **_kept_json(report.kept, report.kept_count),
    }
