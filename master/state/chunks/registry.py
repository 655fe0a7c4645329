"""The registry of chunkservers: their addresses, and what is known of each besides its replicas.

That is its machine, the replicas that it has still to delete, the modes that operators set, and the
epochs of its disks.
"""

from dfs.errors import Code, Failure
from dfs.messages.cluster import ServerMode
from dfs.messages.common import Done
from dfs.rules.namespace.records import NUMBER_END, TIME_MAX_NS, encode_blob, key, key2, range_of
from dfs.rules.namespace.tables import Readable
from master import tables as names
from master.state import records
from master.state.commands import (
    ForgetDeletions,
    NoteEpochs,
    SetMode,
    SetServer,
    StrikeServer,
)
from master.state.records import Mode
from master.state.transaction import Transaction

TEXT_MAX_CHARACTERS = 1024
IDENTITY_MAX_BYTES = 64
PATH_MAX_BYTES = 480  # LMDB limits the length of keys


def set_server(transaction: Transaction, command: SetServer) -> Done:
    """Raises BAD_MESSAGE for an id out of range or a text that is too long."""
    too_long = max(map(len, (command.address, command.zone, command.machine))) > TEXT_MAX_CHARACTERS
    if not 0 <= command.server < records.SERVER_END or too_long:
        raise Failure(Code.BAD_MESSAGE, f"chunkserver {command.server} cannot be registered")
    value = records.encode_server(command.address, command.zone)
    transaction.tables.put(names.SERVERS, key(command.server), value)
    at = records.MACHINE_KEY + key(command.server)
    if command.machine:
        transaction.tables.put(names.SETTINGS, at, encode_blob(command.machine.encode()))
    else:
        transaction.tables.delete(names.SETTINGS, at)
    return Done()


def machine_of(tables: Readable, server: int) -> str:
    """The name of a server's machine, or "". Its next registration repairs a damaged one."""
    known = 0 <= server < records.SERVER_END
    stored = tables.get(names.SETTINGS, records.MACHINE_KEY + key(server)) if known else None
    return "" if stored is None else stored[1:].decode(errors="replace")


def note_epochs(transaction: Transaction, command: NoteEpochs) -> Done:
    """Raises BAD_MESSAGE for an unknown server or impossible values."""
    server, tables = command.server, transaction.tables
    known = 0 <= server < records.SERVER_END and tables.get(names.SERVERS, key(server)) is not None
    valid = all(
        len(identity.encode()) <= IDENTITY_MAX_BYTES and 0 <= epoch < NUMBER_END
        for identity, epoch in command.epochs
    )
    if not known or not valid:
        raise Failure(Code.BAD_MESSAGE, f"epochs of chunkserver {server} cannot be noted")
    for identity, epoch in command.epochs:
        epoch_key = records.EPOCH_KEY + key(server) + identity.encode()
        stored = tables.get(names.SETTINGS, epoch_key)
        if stored is None or records.decode_number(stored) < epoch:
            tables.put(names.SETTINGS, epoch_key, records.encode_number(epoch))
    return Done()


def forget_deletions(transaction: Transaction, command: ForgetDeletions) -> Done:
    """Remove the records of these deletions. Unknown and impossible numbers are ignored."""
    if 0 <= command.server < records.SERVER_END:
        for handle in command.handles:
            if 0 < handle < NUMBER_END:
                transaction.tables.delete(names.DELETIONS, key2(command.server, handle))
    return Done()


def set_mode(transaction: Transaction, command: SetMode) -> Done:
    """Raises BAD_MESSAGE for an unknown server or impossible values."""
    server, tables = command.server, transaction.tables
    known = 0 <= server < records.SERVER_END and tables.get(names.SERVERS, key(server)) is not None
    valid = command.mode in tuple(ServerMode) and 0 <= command.until_ns <= TIME_MAX_NS
    if not known or not valid or len(command.disk.encode()) > PATH_MAX_BYTES:
        text = f"mode {command.mode} of chunkserver {server} {command.disk!r}"
        raise Failure(Code.BAD_MESSAGE, f"{text} cannot be set")
    mode_key = key(server) + command.disk.encode()
    if command.mode == ServerMode.IN_SERVICE:
        tables.delete(names.MODES, mode_key)
    else:
        mode = Mode(command.mode, transaction.now_ns, command.until_ns)
        tables.put(names.MODES, mode_key, mode.encode())
    return Done()


def strike_server(transaction: Transaction, command: StrikeServer) -> Done:
    """Raises BAD_MESSAGE while a chunk has a replica there."""
    server, tables = command.server, transaction.tables
    if not 0 <= server < records.SERVER_END:
        return Done()
    if any(server in servers for _, servers in transaction.replica_sets()):
        text = f"chunkserver {server} is in the replica sets of chunks"
        raise Failure(Code.BAD_MESSAGE, text)
    tables.delete(names.SERVERS, key(server))
    tables.delete(names.SETTINGS, records.MACHINE_KEY + key(server))
    for table in (names.MODES, names.DELETIONS):
        for found in [k for k, _ in tables.scan(table, *range_of(server))]:
            tables.delete(table, found)
    epochs = [records.EPOCH_KEY + end for end in range_of(server)]
    for found in [k for k, _ in tables.scan(names.SETTINGS, *epochs)]:
        tables.delete(names.SETTINGS, found)
    return Done()
