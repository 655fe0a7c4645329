"""Shows a credential the trash and the snapshots of its volume, from the volume's creation on.

A trash record can follow a file or directory into the volume. So it is shown only if the inode that
it keeps was in the volume itself.
"""

import errno
from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from dfs.errors import Failure
from dfs.messages.snapshots import CreateSnapshot, Creating, Snapshot, Snapshots
from dfs.messages.trash import (
    BringBack,
    FindLosses,
    Judged,
    JudgePast,
    Kept,
    ListLost,
    Losses,
    RestorePage,
)
from dfs.net.rpc import Handler, Request
from dfs.rules.namespace import rights
from dfs.rules.namespace.records import NUMBER_END
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.snapshot_inodes import in_slot, slot_of
from dfs.rules.namespace.tables import Tables
from master.access.scope import Scope
from master.access.space import SpaceGuard
from master.history.snapshots.taking import busy
from master.history.trash import Trash
from master.leases.dry_run import Scratch
from master.state import snapshots
from master.state.trash import NAMES, Lost, records
from master.state.volumes import credentials, volume_rows
from master.tables import SETTINGS


class VolumeTrash(Scratch):
    """The state, for reading, without the trash records that are closed to a credential."""

    def __init__(self, tables: Tables, scope: Scope) -> None:
        super().__init__(tables)
        self._scope = scope
        volume = volume_rows.find(tables, scope.volume)
        self._first_id = NUMBER_END if volume is None else volume.first_lost_id

    def scan(
        self, table: str, start: bytes = b"", end: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        found = self._tables.scan(table, start, end)
        if table != SETTINGS or not start.startswith(NAMES):
            return found
        return (pair for pair in found if self._is_open(*pair))

    def _is_open(self, at: bytes, value: bytes) -> bool:
        if records.id_of(at) < self._first_id:
            return False
        lost = Lost.decode(value)
        return bool(lost.note) or self._scope.contains(lost.inode)


class HistoryRules:
    def __init__(self, tables: Tables, trash: Trash, space: SpaceGuard) -> None:
        self._tables = tables
        self._trash = trash
        self._space = space

    def look(self, scope: Scope, _: Handler, request: Request) -> Any:
        """`ListLost`, `ListEmptied`, `ShowLost` and `JudgePast`."""
        message = request.message
        others = [message.below, message.place] if isinstance(message, ListLost) else []
        others += [message.inode] if isinstance(message, JudgePast) else []
        self._check(scope, request, message.directory, *filter(None, others))
        answer = self._answer(scope, request)
        if isinstance(answer, Judged):
            return replace(answer, seen=tuple(one for one in answer.seen if scope.reaches(one[0])))
        return answer

    def restore(self, scope: Scope, _: Handler, request: Request) -> Any:
        message: BringBack | RestorePage = request.message
        rights.check_writable(scope.credential)
        self._space.check_masters()  # a restore leaves a version and a note
        if isinstance(message, BringBack):
            ends = [message.directory, message.to_directory, message.below or message.directory]
        else:
            ends = [message.step.directory, message.step.source or message.step.directory]
        self._check(scope, request, *ends)
        origin = (message.caller.uid, f"credential {scope.credential.name}")  # for the audit trail
        request.message = replace(message, caller=replace(message.caller, origin=origin))
        return self._answer(scope, request)

    def _check(self, scope: Scope, request: Request, *inodes: int) -> None:
        scope.check_caller(request.message.caller)
        for inode in inodes:
            scope.require(inode)

    def _answer(self, scope: Scope, request: Request) -> Any:
        trash = self._trash.seeing(VolumeTrash(self._tables, scope))
        return trash.handlers()[type(request.message)](request)


def find_losses(scope: Scope, handler: Handler, request: Request) -> Losses:
    message: FindLosses = request.message
    scope.require(message.top)
    found: Losses = handler(request)
    return replace(found, directories=tuple(filter(scope.reaches, found.directories)))


def get_keep(scope: Scope, handler: Handler, request: Request) -> Kept:
    scope.require(request.message.directory)
    kept: Kept = handler(request)
    return replace(kept, names=0)  # that is the count of the whole cluster


def list_snapshots(scope: Scope, handler: Handler, request: Request) -> Snapshots:
    """Return the next page that has snapshots of the volume, each with the volume as its root."""
    while True:
        page: Snapshots = handler(request)
        moved = (_of_volume(scope, one) for one in page.snapshots)
        shown = tuple(one for one in moved if scope.contains(one.root))
        if shown or page.ends:
            return replace(page, snapshots=shown)
        request.message = replace(request.message, before=page.snapshots[-1].number)


def _of_volume(scope: Scope, one: Snapshot) -> Snapshot:
    return replace(one, root=in_slot(slot_of(one.root), scope.volume), cursor=None)


async def create_snapshot(scope: Scope, handler: Handler, request: Request) -> Creating:
    """Allow only the snapshot before a rewind. Neither answers nor errors name other clients."""
    message: CreateSnapshot = request.message
    if not message.rewinds_to or message.name:
        raise rights.insufficient(scope.credential, "take snapshots, except to rewind to one")
    rights.check_writable(scope.credential)
    owner = credentials.of_session(scope.tables, message.session)
    if owner is None or owner.volume != scope.volume:
        request.message = replace(message, session=0)
    target = snapshots.by_number(scope.tables, message.rewinds_to)
    if target is None or not target.shown or not scope.reaches(in_slot(target.slot, scope.volume)):
        raise refusal(errno.ENOENT, f"snapshot {message.rewinds_to}")
    try:
        answer: Creating = await handler(request)
    except Failure as failure:
        if failure.errno != errno.EBUSY:
            raise
        raise busy("the cluster cannot take one now; try again, or ask its operator") from failure
    if answer.snapshot is None:
        return Creating("waiting for a snapshot")
    taken = _of_volume(scope, answer.snapshot)
    if not scope.contains(taken.root):  # the token is that of an older one
        raise busy(f"{message.token} is no token")
    return Creating("done", taken, unended=tuple(filter(scope.reaches, answer.unended)))
