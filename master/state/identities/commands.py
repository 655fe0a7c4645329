"""The commands that assign an identity, and that pass one on where a client knows of a save."""

import errno

from dfs.messages.common import Done
from dfs.messages.identities import AssignIdentity, FileIdentity, PassIdentity
from dfs.rules.namespace.refusals import refusal
from master.state.files import effects
from master.state.identities import records
from master.state.identities.records import Version
from master.state.transaction import Transaction
from master.state.volumes import volume_holds


def assign_identity(transaction: Transaction, command: AssignIdentity) -> FileIdentity:
    """See `AssignIdentity`. Raises ENOENT."""
    if records.held_by(transaction.tables, command.inode) is None:
        transaction.rows().inode(command.inode)
        volume_holds.must_be_writable(transaction.tables, command.inode)  # its copy would lack it
        version = Version(transaction.take_number(), transaction.now_ns, command.directory)
        _give(transaction, command.inode, version)
    return records.described(transaction.tables, command.inode)


def pass_identity(transaction: Transaction, command: PassIdentity) -> Done:
    """See `PassIdentity`. Raises ENOENT."""
    identity = command.identity
    if not transaction.rows().inode(identity.holder).nlink:
        raise refusal(errno.ENOENT, f"inode {identity.holder} has no name")
    if records.held_by(transaction.tables, identity.holder) is None:
        version = Version(identity.number, identity.since_ns, identity.directory)
        _give(transaction, identity.holder, version)
    return Done()


def _give(transaction: Transaction, inode: int, version: Version) -> None:
    rows = transaction.rows()
    records.give(transaction.tables, rows.changes_beside_inodes(), inode, version)
    effects.carry_out(transaction, rows)
