"""Broken state: exactly once, names, links, deletions, sessions."""

from collections.abc import Callable
from typing import Any

import msgspec

from dfs.client.rows import local_changes
from dfs.messages.metadata import Numbered
from dfs.messages.operations import Create, Unlink
from dfs.rules.namespace import extents, renaming
from dfs.rules.namespace.operations import RULES
from dfs.rules.namespace.records import key
from dfs.rules.namespace.rows import Rows
from dfs.runtime.current import current_env
from master.chunks import deletions
from master.leases.sessions import LiveSessions
from master.state import machine, sessions
from master.state.chunks import references, replicas
from master.state.transaction import Transaction
from master.tables import CHUNKS
from tests.simulation.mutants.kinds import mutant
from tests.simulation.taps import Taps


def _operation(
    taps: Taps, kind: type, wrapper: Callable[[Callable[..., Any], Rows, Any], Any]
) -> None:
    """Carry out operations of a kind otherwise, on masters and clients alike."""
    original = RULES[kind]

    def rule(rows: Rows, operation: Any) -> Any:
        return wrapper(original, rows, operation)

    taps.replace(machine, "RULES", {**RULES, kind: rule})
    kinds = local_changes._KINDS
    taps.replace(local_changes, "_KINDS", {**kinds, kind: kinds[kind]._replace(rule=rule)})


@mutant("namespace", "names are linearizable", seeds=3, faults=("lose_answers", "repeat_requests"))
def carry_out_every_request(taps: Taps) -> None:
    """A request that comes again is carried out again."""

    def once(
        transaction: Transaction,
        session: Any,
        numbered: Numbered,
        perform: Callable[[Numbered], Any],
    ) -> Any:
        session.top = max(session.top, numbered.sequence + 1)
        return perform(numbered)

    taps.replace(sessions, "_answer_once", once)


@mutant("namespace", "states", "masters", seeds=2)
def ask_the_clock_while_applying(taps: Taps) -> None:
    """The time of a change is that of the master which applies it."""

    def init(original: Callable[..., None], self: Transaction, tables: Any, now_ns: int) -> None:
        original(self, tables, current_env.get().clock.wall_ns())

    taps.around(Transaction, "__init__", init)


@mutant("namespace", "names are linearizable", seeds=2)
def ignore_exclusive(taps: Taps) -> None:
    """open with O_CREAT and O_EXCL opens what is there."""

    def create(original: Callable[..., Any], rows: Rows, operation: Create) -> Any:
        return original(rows, msgspec.structs.replace(operation, exclusive=False))

    _operation(taps, Create, create)


@mutant("namespace", "names are linearizable", "logs.traceback", seeds=3)
def rename_beside_the_target(taps: Taps) -> None:
    """rename leaves the old name there."""
    taps.replace(renaming, "remove_entry", lambda rows, parent, entry: None)


@mutant("namespace", "names are linearizable", "masters", "sessions.claims", seeds=2)
def keep_the_link_count(taps: Taps) -> None:
    """unlink takes the name and leaves the count of links."""

    def unlinked(original: Callable[..., Any], rows: Rows, operation: Any) -> Any:
        with Taps() as inner:
            inner.replace(Rows, "drop_link", lambda self, inode: None)
            return original(rows, operation)

    _operation(taps, Unlink, unlinked)


@mutant("orphans", "orphans", "no error", "open", seeds=3)
def reap_what_is_open(taps: Taps) -> None:
    """Files without a name are reaped although somebody has them open."""
    taps.replace(LiveSessions, "is_open", lambda self, inode: False)


@mutant("turns", "files hold", seeds=3)
def truncate_without_a_cut(taps: Taps) -> None:
    """What a truncate leaves of a chunk keeps its old end, for when the file grows again."""
    taps.replace(extents, "_truncate", lambda rows, inode, index, extent, within: None)
    taps.replace(extents, "clear_beyond_end", lambda rows, inode: True)


@mutant("turns", "files hold", "fsck", "chunks", seeds=3)
def drop_one_chunk_too_many(taps: Taps) -> None:
    """A truncate deletes the chunk that it should only have cut."""

    def dropped(rows: Rows, inode: Any, index: int) -> int | None:
        return original(rows, inode, max(0, index - 1))

    original = extents._drop_from
    taps.replace(extents, "_drop_from", dropped)


@mutant("blocks", "chunks.", seeds=2, faults=("cut_chain", "kill_chunkserver"))
def keep_the_version(taps: Taps) -> None:
    """A chunk's version is not raised when a replica leaves the set."""

    def change(transaction: Transaction, chunk: Any, servers: Any) -> None:
        leaves = len(servers) < len(chunk.servers)  # else a resync would ask again without end
        original(transaction, chunk, servers)
        chunk.version -= leaves
        transaction.tables.put(CHUNKS, key(chunk.handle), chunk.encode())

    original = replicas._change
    taps.replace(replicas, "_change", change)


@mutant("trees", "chunks.grace", seeds=3)
def delete_without_grace(taps: Taps) -> None:
    """Replicas of what was deleted go at once."""
    taps.replace(deletions, "grace_s_of", lambda limits, server: 0.0)


@mutant("turns", "what is due is done", "liveness", seeds=3)
def forget_to_delete(taps: Taps) -> None:
    """Nobody notes that the replicas of what was deleted are to go."""
    taps.replace(references, "note_deletion", lambda transaction, server, handle: None)
