"""What people are told about a plan: the JSON of the REST interface, and of `--json`. Pure."""

import heapq
import stat
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Literal

from msgspec import Struct

from dfs.files.rewind.nodes import INHERITED, Node, Reason, Remainder
from dfs.messages.common import Attributes

Action = Literal["restore", "remove", "rename", "contents", "permissions", "attributes"]

# A plan after the rewind finds only a copy that equals its snapshot.
_SEEN_ONLY_BEFORE = Remainder.SEPARATED, Remainder.OUTDATED


class RewindChange(Struct):
    """Paths begin at the rewound folder. `to` is the earlier path of what is renamed.

    `permissions` has the present mode, owner and group, and the earlier ones.
    """

    path: str
    is_folder: bool
    actions: list[Action]
    to: str | None
    permissions: str | None = None


class RewindSkip(Struct):
    path: str
    reason: str


class RewindWarning(Struct):
    """Something to know before confirming. `path` is `.` for the folder, and `..` for one above."""

    kind: Literal["share", "colleague", "running", "mass_change", "undo"]
    path: str
    text: str


class RewindSummary(Struct):
    """`time` is the moment that is really reached: that of `snapshot`, unless `by` was given.

    `counts` has the number of names for each action. `changes` and `skips` list the first of the
    `changed` and `skipped` ones. A name is skipped if it stays unlike its earlier state in any
    respect; after a real rewind, the folder was compared again. A rewind to `undo_snapshot` undoes
    this one.
    """

    time: datetime
    snapshot: str | None
    changed: int
    counts: dict[Action, int]
    changes: list[RewindChange]
    skipped: int
    skips: list[RewindSkip]
    undo_snapshot: str | None = None
    warnings: list[RewindWarning] = []


def text_of(name: bytes) -> str:
    r"""A byte that is not UTF-8 is shown as `\xNN`, so that such names stay distinct."""
    return name.decode(errors="backslashreplace")


def time_of(time_ns: int) -> datetime:
    """It is rounded up, so that a rewind to a snapshot's time reaches that snapshot."""
    return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=-(-time_ns // 1000))


def shown_path(node: Node) -> str:
    """Return its present path, or else the one that it had."""
    return text_of(node.path(target=node.place is None)) or "."


def summarize(
    nodes: Sequence[Node],
    time_ns: int,
    snapshot: bytes | None,
    *,
    limit: int,
    skipped: Sequence[RewindSkip],
) -> RewindSummary:
    changing = [node for node in nodes if node.changes]
    return RewindSummary(
        time=time_of(time_ns),
        snapshot=None if snapshot is None else text_of(snapshot),
        changed=len(changing),
        counts=dict(Counter(action for node in changing for action in _actions(node))),
        changes=[_change(node) for node in heapq.nsmallest(limit, changing, key=shown_path)],
        skipped=len(skipped),
        skips=heapq.nsmallest(limit, skipped, key=lambda one: one.path),
    )


def foreseen(nodes: Sequence[Node]) -> list[RewindSkip]:
    """Return the differences that a plan leaves."""
    reasons = ((node, _reason(node)) for node in nodes if node.problem or _remains(node))
    return [RewindSkip(shown_path(node), reason) for node, reason in reasons if reason]


def remaining(applied: Sequence[Node], left: Sequence[Node]) -> list[RewindSkip]:
    """Return the differences of the plan `left`, which was made after `applied` was carried out."""
    failed = [node for node in applied if node.changes and node.problem]
    causes = {node.path(target=target): node.problem for target in (False, True) for node in failed}
    causes.pop(b"", None)
    found = {one.path: one.reason for one in foreseen(left)}
    copied = {node.path(target=True) for node in applied if node.returns and not node.problem}
    for node in (one for one in left if one.changes):
        if node.path(target=True) in copied and _is_unshared_copy(node):
            continue
        cause = causes.get(node.path(target=True)) or causes.get(node.path(target=False))
        found[shown_path(node)] = str(cause or Reason.MEANWHILE)
    for node in (one for one in applied if one.changes and not one.problem):
        if lasting := [one for one in _remains(node) if one in _SEEN_ONLY_BEFORE]:
            found.setdefault(text_of(node.path(target=True)), "; ".join(lasting))
    return [RewindSkip(path, reason) for path, reason in found.items()]


def _is_unshared_copy(node: Node) -> bool:
    """The masters compare chunks, which a copy under another key does not share.

    A copy gets its mtime last, and a later write would have changed that.
    """
    frozen, present = node.frozen, node.present
    if frozen is None or present is None or replace(node, contents=False).changes:
        return False
    return (frozen.size_bytes, frozen.mtime_ns) == (present.size_bytes, present.mtime_ns)


def _remains(node: Node) -> tuple[str, ...]:
    return (*node.remains, Remainder.SEPARATED) if node.is_separated else node.remains


def _reason(node: Node) -> str:
    if node.problem:
        return str(node.problem)
    above = node.folder(target=True)
    told = [one for one in above.remains if one in INHERITED] if above else []
    is_there = node.target is not None
    return "; ".join(one for one in _remains(node) if one not in told and is_there)


def _change(node: Node) -> RewindChange:
    actions = _actions(node)
    to = text_of(node.path(target=True)) if "rename" in actions else None
    permissions = None
    if "permissions" in actions and node.frozen is not None:
        permissions = f"{_access_of(node.known)} -> {_access_of(node.frozen)}"
    return RewindChange(shown_path(node), node.is_folder, actions, to, permissions)


def _access_of(file: Attributes) -> str:
    """As `ls -ln` shows it."""
    return f"{stat.filemode(file.mode)}{'+' * bool(file.acl)} {file.uid}:{file.gid}"


def _actions(node: Node) -> list[Action]:
    if node.place is None or node.target is None:
        return ["restore" if node.place is None else "remove"]
    found: dict[Action, bool] = {
        "rename": node.moves,
        "contents": node.contents or node.trashed is not None,
        "permissions": node.permissions,
        "attributes": node.attributes and not node.contents,
    }
    return [action for action, applies in found.items() if applies]
