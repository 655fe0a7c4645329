"""Broken leases: old rows believed, changes given up uncommitted, leaders that do not ask."""

from collections.abc import Awaitable, Callable
from typing import Any

import trio

from dfs.client import Client
from dfs.client.masters.commit_queue import CommitQueue
from dfs.client.rows.cache import HeldRows
from dfs.client.rows.leases import Leases
from dfs.messages.rows import Changing, Recall, Recalled
from master.leases.gate import Gate
from master.leases.grants import LeaseGranter
from master.leases.holders import LeaseHolders
from master.leases.leases import Leases as LeaderLeases
from master.state import machine
from master.state.commands import NumbersTaken, TakeNumbers
from master.state.transaction import Transaction
from tests.simulation.mutants.kinds import mutant
from tests.simulation.taps import Taps

LINEARIZABLE = "names are linearizable"
EXCLUSIVE = "leases.exclusive"
FIRST = 16  # inode numbers below may be in use from the beginning
SILENT = ("isolate_client", "pause_client")


@mutant("namespace", LINEARIZABLE, EXCLUSIVE, "no error", seeds=2)
def answer_recalls_and_forget_nothing(taps: Taps) -> None:
    """A client says that it has forgotten rows, and goes on answering from them."""
    taps.replace(HeldRows, "invalidate", lambda self, inode, names=(): None)


@mutant("namespace", LINEARIZABLE, EXCLUSIVE, seeds=2)
def ask_nobody(taps: Taps) -> None:
    """Operations go into the log whoever believes the rows that they change."""
    taps.replace(Gate, "_conflicts", lambda self, sender, change: {})


@mutant("namespace", LINEARIZABLE, EXCLUSIVE, "sessions.claims", seeds=4, faults=("kill_leader",))
def wait_for_nobody_who_holds_leases(taps: Taps) -> None:
    """A new leader changes rows before it was told who believes them."""
    taps.replace(LeaseHolders, "all_reported", lambda self: True)


@mutant("turns", "files hold what was written", seeds=6)
def keep_what_others_want_to_read(taps: Taps) -> None:
    """Who owns a file is not asked to write it out when others read it."""

    def want(original: Callable[..., None], self: Any, holder: int, changing: Changing) -> None:
        if not changing.read:
            original(self, holder, changing)

    taps.around(LeaseGranter, "_want", want)


@mutant("trees", "sessions.claims", EXCLUSIVE, seeds=3)
def go_on_changing_what_was_given_up(taps: Taps) -> None:
    """A client that was asked for what it owns commits it, and takes it for its own still."""

    async def committed(
        original: Callable[..., Awaitable[Recalled]], self: Any, message: Recall, ours: list[int]
    ) -> Recalled:
        answer = await original(self, message, ours)
        for inode in ours:
            self.created(inode)
        return answer

    taps.around(Leases, "_committed", committed)


@mutant("sessions", EXCLUSIVE, LINEARIZABLE, seeds=6, faults=SILENT)
def believe_for_ever(taps: Taps) -> None:
    """Who does not hear from a leader answers from what it holds all the same."""
    taps.replace(Leases, "valid", lambda self: self._valid_until > 0)


@mutant("namespace", EXCLUSIVE, LINEARIZABLE, seeds=8)
def lease_what_is_about_to_change(taps: Taps) -> None:
    """Rows are leased while a change of them is on its way."""
    taps.replace(LeaderLeases, "is_busy", lambda self, inode, session: False)


def _commit_only_once(taps: Taps) -> None:
    """A release repeats its commit until nothing is left. One that does not wait would spin."""
    taps.replace(Leases, "_is_finishing", lambda self, inode, released: False)


@mutant("turns", "files hold", EXCLUSIVE, "sessions.claims", seeds=4)
def answer_recalls_before_the_commit(taps: Taps) -> None:
    """What a client owns it gives up while its changes are still on their way."""

    async def commit(original: object, self: Client, inodes: object) -> None:
        await trio.lowlevel.checkpoint()

    taps.around(Client, "commit_inodes", commit)
    _commit_only_once(taps)


@mutant("trees", "sessions.claims", "no error", seeds=6)
def overtake_ones_own_changes(taps: Taps) -> None:
    """What the leader is to carry out does not wait for what was changed before it."""

    async def drained(original: object, self: CommitQueue, *_: object) -> None:
        await trio.lowlevel.checkpoint()

    taps.around(CommitQueue, "drained", drained)
    _commit_only_once(taps)


@mutant("trees", EXCLUSIVE, "sessions.claims", "no error", seeds=6)
def give_numbers_twice(taps: Taps) -> None:
    """Two clients are given the same inode numbers for what they will create."""

    def take(transaction: Transaction, command: TakeNumbers) -> Any:
        taken: Any = original(transaction, command)
        return taken if command.handles else NumbersTaken(max(FIRST, taken.first - command.count))

    original = machine._COMMANDS[TakeNumbers]
    taps.replace(machine, "_COMMANDS", {**machine._COMMANDS, TakeNumbers: take})


@mutant(
    "namespace",
    EXCLUSIVE,
    LINEARIZABLE,
    seeds=3,
    faults=("kill_follower",),
    knobs={"sync": False},
)
def own_beside_readers(taps: Taps) -> None:
    """Who wants to change an inode gets it, and nobody is asked to forget its rows."""

    def grant(
        original: Callable[..., Any], self: Any, inode: int, *, own: bool, directory: bool
    ) -> Any:
        if own and not self.owned_by_others(inode):
            for other in list(self.leases.table.holders(inode)):
                self.leases.table.take_back(other, (inode,))
        return original(self, inode, own=own, directory=directory)

    taps.around(LeaseGranter, "grant", grant)
