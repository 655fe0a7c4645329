"""Keeps a volume read-only while it moves to another shard (S11). From level 12 on.

A *hold* covers all inodes whose tag is the held directory, or lies below it. The record is in
`settings`, and begins with the byte of its format, 1. `#` is a number of 64 bits:

    "volume h", # directory    the encoded `HoldVolume` that is in force, or that has ended the last

A release stays stored, so that an earlier run that has stalled cannot hold the directory again.

Changes that a client has answered are never refused. There are none under `Hold.READ_ONLY`: the
leader commits that only when nobody owns a covered inode (`master.shards.holds`).
"""

import errno
import stat
from collections.abc import Iterator

from dfs.errors import Code, Failure
from dfs.layout import NAME_MAX_BYTES
from dfs.messages import operations as ops
from dfs.messages.common import Done
from dfs.messages.credentials import Credential
from dfs.messages.shards import Hold, HoldVolume
from dfs.net.rpc.codec import decode_as, encode
from dfs.rules.namespace import xattrs
from dfs.rules.namespace.junctions import MOVED, UNUSABLE
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import NUMBER_END, decode_blob, decode_entry, encode_blob, key
from dfs.rules.namespace.tables import DENTRIES, Readable
from master.state.transaction import Transaction
from master.state.volumes import volume_rows
from master.tables import SETTINGS


def find(tables: Readable, directory: int) -> HoldVolume | None:
    stored = tables.get(SETTINGS, volume_rows.HOLDS + key(directory))
    return None if stored is None else decode_as(HoldVolume, decode_blob(stored))


def listed(tables: Readable) -> Iterator[HoldVolume]:
    """Yield the holds that are in force."""
    for _, stored in tables.scan(SETTINGS, volume_rows.HOLDS, volume_rows.HOLDS + b"\xff"):
        if (one := decode_as(HoldVolume, decode_blob(stored))).hold:
            yield one


def of_tag(tables: Readable, tag: int) -> Hold:
    """Return the strictest hold on inodes with that tag."""
    found = (find(tables, one) for one in volume_rows.tags_from(tables, tag))
    return max((one.hold for one in found if one is not None), default=Hold.NONE)


def hold_volume(transaction: Transaction, command: HoldVolume) -> Done:
    """See `HoldVolume`."""
    tables, directory = transaction.tables, transaction.rows().inode(command.inode)
    before = find(tables, directory.number)
    is_overtaken = before is not None and before.attempt > command.attempt
    is_kept = before is not None and before.hold and before.attempt == command.attempt
    if is_overtaken or (command.confirms and not is_kept):
        text = "another `dfs volume move`, or a recovery, has overtaken this one"
        raise Failure(Code.CONFIG, text, errno=errno.ESTALE)
    if command.hold and directory.quota != directory.number:
        raise Failure(Code.CONFIG, "the directory is no volume any more: see `dfs volume list`")
    hold = max(command.hold, before.hold) if command.hold and before else command.hold
    stored = encode_blob(encode(HoldVolume(directory.number, command.attempt, hold)))
    tables.put(SETTINGS, volume_rows.HOLDS + key(directory.number), stored)
    return Done()


def refusal() -> Failure:
    text = "the volume is read-only because of a move to another shard: see `dfs volume list`"
    return Failure(Code.ERRNO, text, errno=errno.EROFS)


def must_be_writable(tables: Readable, inode: int, *, removes: bool = False) -> None:
    """Raise EROFS for an inode of a volume that is read-only. A discarded one can be emptied."""
    tag = volume_rows.tag_of(tables, inode)
    hold = of_tag(tables, tag) if tag else Hold.NONE
    if hold >= Hold.READ_ONLY and not (removes and hold is Hold.DISCARDED):
        raise refusal()


def refuse_writer(tables: Readable, inode: int, credential: Credential | None) -> None:
    """Raise EROFS for a held file. A credential learns nothing of another volume's."""
    row = find_inode(tables, inode)
    if row is None or not stat.S_ISREG(row.mode):
        return
    if credential is None or volume_rows.covers(tables, credential.volume, row.quota):
        raise refusal()


def check(tables: Readable, operation: ops.Operation) -> None:
    """Raise EROFS if the operation would change a held volume. Its root may be renamed."""
    if _may_change_mark(tables, operation):
        return
    changed = [operation.target] if type(operation) is ops.CloneChunks else ops.named(operation)
    removes = _is_step_of_removal(operation)
    for inode in changed:
        must_be_writable(tables, inode, removes=removes)
    if removed := _removed_by(tables, operation):
        must_be_writable(tables, removed, removes=removes)


def _may_change_mark(tables: Readable, operation: ops.Operation) -> bool:
    """A held root keeps the mark `MOVED`, so a stalled abort cannot take that of a later move."""
    if not isinstance(operation, (ops.SetXattr, ops.RemoveXattr)) or operation.name != UNUSABLE:
        return False
    root = find_inode(tables, operation.inode) if isinstance(operation, ops.RemoveXattr) else None
    return root is None or xattrs.find(tables, root, UNUSABLE) != MOVED


def _is_step_of_removal(operation: ops.Operation) -> bool:
    """An immutable file has to lose its flags first."""
    if isinstance(operation, ops.SetAttributes):
        return operation == ops.SetAttributes(operation.inode, operation.caller, flags=0)
    return isinstance(operation, (ops.Unlink, ops.RemoveDirectory))


def _removed_by(tables: Readable, operation: ops.Operation) -> int:
    """Return the inode that may be a held root, and would lose its name; 0 for none."""
    if isinstance(operation, ops.RemoveDirectory):
        parent, name = operation.parent, operation.name
    elif isinstance(operation, ops.Rename) and not operation.flags:
        parent, name = operation.new_parent, operation.new_name
    else:
        return 0
    is_possible = 0 < parent < NUMBER_END and 0 < len(name) <= NAME_MAX_BYTES
    entry = tables.get(DENTRIES, key(parent) + name) if is_possible else None
    return 0 if entry is None else decode_entry(entry)[0]
