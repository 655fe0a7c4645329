"""Confines the requests of a rewind to a credential's volume, and to the snapshots that it sees."""

import errno
from typing import Any

from dfs.messages.rewind import (
    CheckGrowth,
    CompareFiles,
    Comparison,
    Comparisons,
    FindWriters,
    ListDifferences,
    TraceFiles,
    Traces,
    Writers,
)
from dfs.net.rpc import Handler, Request
from dfs.rules.namespace import rights
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.snapshot_inodes import in_slot, present_of
from master.access.scope import Scope
from master.state.snapshots import slot_for


def list_differences(scope: Scope, handler: Handler, request: Request) -> Any:
    asked: ListDifferences = request.message
    scope.check_caller(asked.caller)
    for snapshot in (0, asked.older, asked.newer):
        _require_in(scope, snapshot, asked.top)
    if not asked.older or 0 < asked.holder < asked.older:
        raise refusal(errno.EINVAL, f"snapshot {asked.holder}")
    return handler(request)


def trace_files(scope: Scope, handler: Handler, request: Request) -> Traces:
    asked: TraceFiles = request.message
    scope.check_caller(asked.caller)
    _require_in(scope, asked.snapshot, asked.top)
    found: Traces = handler(request)
    return Traces(
        successors={old: new for old, new in found.successors.items() if scope.reaches(new)},
        trashed={inode: one for inode, one in found.trashed.items() if scope.reaches(inode)},
        private=tuple(filter(scope.contains, found.private)),
    )


def _require_in(scope: Scope, snapshot: int, inode: int) -> None:
    scope.require(in_slot(slot_for(snapshot), inode) if snapshot else inode)


def compare_files(scope: Scope, handler: Handler, request: Request) -> Comparisons:
    """A comparison with another file would confirm guessed contents, so both must be readable."""
    asked: CompareFiles = request.message
    for pair in asked.pairs:
        for inode in filter(None, pair):
            scope.require(inode)
    answers = []
    for (old, new), found in zip(asked.pairs, handler(request).comparisons, strict=False):
        is_open = new in (0, present_of(old)) or (_reads(scope, old) and _reads(scope, new))
        answers.append(found if is_open else Comparison(is_erased=found.is_erased))
    return Comparisons(tuple(answers))


def _reads(scope: Scope, number: int) -> bool:
    inode = find_inode(scope.view(number), number)
    return inode is not None and rights.may_read_data(scope.credential, inode)


def check_growth(scope: Scope, handler: Handler, request: Request) -> Any:
    asked: CheckGrowth = request.message
    rights.check_writable(scope.credential)
    for directory, _, _ in asked.growth:
        scope.require(directory)
    return handler(request)


async def find_writers(scope: Scope, handler: Handler, request: Request) -> Writers:
    asked: FindWriters = request.message
    request.message = FindWriters(tuple(filter(scope.reaches, asked.inodes)), asked.with_readers)
    found: Writers = await handler(request)
    return Writers(dict.fromkeys(found.files, "a client"))
