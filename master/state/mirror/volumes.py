"""Gives a mirror the volumes of its source, also those without credentials. From level 13 on.

A directory first becomes an unfinished volume. It becomes ready once the mirror has a state from
after that, since an earlier one may have files that the volume's history must not show. An old
copy is known by its mark, which arrives with the rows.
"""

from collections.abc import Iterator

from dfs.layout import ROOT_INODE
from dfs.messages.common import Done
from dfs.messages.credentials import CopyCredentials, CredentialState
from dfs.messages.shards import Hold, HoldVolume
from dfs.messages.volumes import FollowVolume, Volume, VolumeStep
from dfs.rules.namespace import xattrs
from dfs.rules.namespace.junctions import MOVED, UNUSABLE
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import key
from dfs.rules.namespace.snapshot_inodes import INODE_END
from dfs.rules.namespace.tables import Tables
from master.state.level import level_at_least
from master.state.mirror.records import site_of
from master.state.old_levels import MIRRORED_VOLUMES
from master.state.transaction import Transaction
from master.state.volumes import credentials, volume_borders, volume_holds, volume_rows
from master.state.volumes.credential_commands import has_numbers_of_source
from master.tables import SETTINGS


class VolumeFollower:
    """The part of one leadership."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._known_since_ns: dict[int, int] = {}  # the source's volumes

    def commands(self, source: CopyCredentials, now_ns: int) -> Iterator[FollowVolume]:
        tables, earlier = self._tables, self._known_since_ns
        known = {inode: earlier.get(inode, now_ns) for inode, _ in source.retained}
        self._known_since_ns = known
        if not (level_at_least(tables, MIRRORED_VOLUMES) and has_numbers_of_source(tables)):
            return
        own = {one.inode: one for one in volume_rows.listed(tables)}
        valid = (one for one in source.records if one.state is not CredentialState.REVOKED)
        with_credentials = {one.credential.volume for one in valid}  # these come with them
        current_ns = site_of(tables).current_ns
        for inode, since_ns in known.items():
            if not _can_be_volume(tables, inode):
                continue
            volume = own.get(inode)
            is_due = inode not in with_credentials and not (volume and volume.is_ready)
            if is_due and since_ns <= current_ns:
                yield FollowVolume(inode, VolumeStep.FINISH)
            elif _new_hold(tables, inode) if volume else is_due:
                yield FollowVolume(inode, VolumeStep.BEGIN)
        for inode in own if source.has_all_volumes else ():
            if inode not in known and inode not in with_credentials:
                yield FollowVolume(inode, VolumeStep.REMOVE)


def follow_volume(transaction: Transaction, command: FollowVolume) -> Done:
    tables, inode = transaction.tables, command.inode
    if not has_numbers_of_source(tables):
        return Done()
    if command.step is VolumeStep.REMOVE:
        if not list(credentials.of_volume(tables, inode)):
            tables.delete(SETTINGS, volume_rows.VOLUMES + key(inode))
            volume_rows.bind(tables, inode, "")
    elif _can_be_volume(tables, inode):
        volume_rows.put(tables, volume_rows.find(tables, inode) or Volume(inode))
        if command.step is VolumeStep.FINISH:
            volume_borders.adopt(transaction, inode)
        if hold := _new_hold(tables, inode):
            volume_holds.hold_volume(transaction, hold)
    return Done()


def _can_be_volume(tables: Tables, inode: int) -> bool:
    row = find_inode(tables, inode) if ROOT_INODE < inode < INODE_END else None
    return row is not None and row.quota == inode


def _new_hold(tables: Tables, inode: int) -> HoldVolume | None:
    """Return the hold that agrees with a root's mark, unless it has that."""
    row = find_inode(tables, inode)
    is_old_copy = row is not None and xattrs.find(tables, row, UNUSABLE) == MOVED
    held = volume_holds.find(tables, inode) or HoldVolume(inode, attempt=0, hold=Hold.NONE)
    if is_old_copy == (held.hold >= Hold.OLD_COPY):
        return None
    return HoldVolume(inode, held.attempt, Hold.OLD_COPY if is_old_copy else Hold.NONE)
