"""Makes and removes volumes, and keeps other data from being shared into them."""

import errno

from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.operations import CloneChunks, QuotaState
from dfs.messages.shards import BindVolume
from dfs.messages.volumes import SetVolume, Volume, VolumeStep
from dfs.rules.namespace import snapshot_inodes
from dfs.rules.namespace.records import key
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rights import check_volume_place
from dfs.rules.namespace.tables import Readable, Tables
from master.state import snapshots
from master.state.mirror.records import must_be_writable
from master.state.quotas import quota_use
from master.state.snapshots.past import AsOf, is_named
from master.state.transaction import Transaction
from master.state.volumes import credentials, volume_holds, volume_rows
from master.tables import SETTINGS


def set_volume(transaction: Transaction, command: SetVolume) -> Done:
    """See `SetVolume`."""
    tables = transaction.tables
    must_be_writable(tables)
    directory = transaction.rows().inode(command.inode).number
    removes = command.step is VolumeStep.REMOVE
    volume_holds.must_be_writable(tables, directory, removes=removes)
    if removes:
        return _remove(tables, directory)
    check_volume_place(directory)
    quota = quota_use.find(tables, directory)
    existing = volume_rows.find(tables, directory)
    was_removed = existing is None and command.step is VolumeStep.FINISH
    if quota is None or quota.state != QuotaState.IN_FORCE or was_removed:
        text = "the directory's quota has changed meanwhile: run `dfs volume create` again"
        raise Failure(Code.CONFIG, text)
    volume = existing or Volume(directory)
    if command.retained_max is not None:
        volume = replace(volume, retained_max=max(0, command.retained_max))
    if command.step is VolumeStep.FINISH:
        volume = _made_ready(transaction, volume)
    volume_rows.put(tables, volume)
    return Done()


def bind_volume(transaction: Transaction, command: BindVolume) -> Done:
    """See `BindVolume`."""
    if volume_rows.find(transaction.tables, command.inode) is None:
        raise Failure(Code.CONFIG, "the directory is no volume any more: see `dfs volume list`")
    volume_holds.must_be_writable(transaction.tables, command.inode)
    volume_rows.bind(transaction.tables, command.inode, command.region)
    return Done()


def adopt(transaction: Transaction, directory: int) -> None:
    """Make a directory of a mirror a volume, as it is at the source. Its history begins now."""
    if 0 < directory < snapshot_inodes.INODE_END:
        volume = volume_rows.find(transaction.tables, directory) or Volume(directory)
        volume_rows.put(transaction.tables, _made_ready(transaction, volume))


def _made_ready(transaction: Transaction, volume: Volume) -> Volume:
    if volume.is_ready:
        return volume
    return replace(
        volume,
        is_ready=True,
        after_snapshot=snapshots.catalog(transaction.tables).last,
        first_lost_id=transaction.counters.next_inode,
    )


def _remove(tables: Tables, directory: int) -> Done:
    if names := [one.name for one in credentials.of_volume(tables, directory)]:
        text = f"the volume has credentials: revoke {', '.join(names)} first"
        raise Failure(Code.CONFIG, text, errno=errno.EBUSY)
    tables.delete(SETTINGS, volume_rows.VOLUMES + key(directory))
    volume_rows.bind(tables, directory, "")
    return Done()


def contains(tables: Readable, volume: int, inode: int) -> bool:
    """Whether an inode of the present, the trash or a snapshot belongs to the volume."""
    if not snapshot_inodes.is_history(inode):
        return volume_rows.covers(tables, volume, volume_rows.tag_of(tables, inode))
    if inode == snapshot_inodes.SNAPSHOTS:
        return True
    number = snapshot_inodes.present_of(inode)
    if snapshot_inodes.is_listing(inode) or snapshot_inodes.is_link(inode):
        return contains(tables, volume, number)
    snapshot = snapshots.by_slot(tables, snapshot_inodes.slot_of(inode))
    record = volume_rows.find(tables, volume)
    if snapshot is None or record is None or snapshot.number <= record.after_snapshot:
        return False
    then = AsOf(tables, snapshot.number)
    return is_named(then, number) and volume_rows.covers(
        then, volume, volume_rows.tag_of(then, number)
    )


def check_clone(tables: Readable, operation: CloneChunks) -> None:
    """Raise EOPNOTSUPP for a clone into a volume from outside, so that the client copies.

    A token opens a whole chunk, and the source's chunks may still hold bytes that were removed.
    """
    volume = volume_rows.nearest(tables, volume_rows.tag_of(tables, operation.target))
    if volume and not contains(tables, volume, operation.inode):
        raise refusal(errno.EOPNOTSUPP, f"clone of inode {operation.inode} into a volume")
