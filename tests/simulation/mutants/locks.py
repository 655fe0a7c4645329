"""Broken file locks: given twice, forgotten, waited for for ever."""

from collections.abc import Callable
from typing import Any

from dfs.client.locks import FileLocking
from master.locks.service import LockService
from master.locks.table import LockTable
from tests.simulation.mutants.kinds import directed, mutant
from tests.simulation.taps import Taps

EXCLUDE = "locks exclude"


@directed("a_lock_holds_though_another_program_gives_up_while_it_is_taken")
def forget_files_that_programs_ask_for(taps: Taps) -> None:
    """A client forgets the record of a file's locks while a program has begun to ask for one."""

    def tidy(original: Callable[..., None], self: FileLocking, file: Any) -> None:
        users, file.users = file.users, int(file.turn.locked())
        original(self, file)
        file.users = users

    taps.around(FileLocking, "_tidy", tidy)


@mutant("locks", EXCLUDE, seeds=3)
def give_locks_that_somebody_keeps(taps: Taps) -> None:
    """The leader does not ask who decides on a file's locks by himself."""
    taps.replace(LockService, "_to_be_asked", lambda self, message, file, asked: 0)


@mutant("locks", EXCLUDE, seeds=4, faults=("kill_leader",))
def hear_nothing_of_locks(taps: Taps) -> None:
    """A new leader takes no notice of the locks that clients tell him of."""
    taps.replace(LockService, "_introduced", lambda self, session, told: None)


@mutant("locks", "nobody waits for ever", seeds=3)
def let_them_wait_for_each_other(taps: Taps) -> None:
    """Two programs that wait for each other's locks are not told so."""
    taps.replace(LockTable, "would_wait_for_itself", lambda self, inode, session, wanted: False)


@mutant("locks", "nobody waits for ever", "locks end", seeds=3)
def keep_the_locks_of_the_dead(taps: Taps) -> None:
    """The locks of a session that is over stay."""
    taps.edit(LockTable.end, "file.update(session, (), ())", "pass")
