"""Broken returns of idle ownership: never made, made too early, or overtaken by a grant."""

from dfs.client.locks import FileLocking
from dfs.client.rows.idle_ownership import IdleOwnership
from tests.simulation.mutants.kinds import directed

LOOK = "a_look_does_not_end_a_paused_node_that_has_finished"


@directed(LOOK)
def keep_idle_ownership(taps):
    """A client owns an inode until somebody else wants it."""
    taps.replace(IdleOwnership, "give_up_idle", lambda self, now, opens: None)


@directed("ownership_goes_back_whose_grant_was_missed")
def keep_unnoticed_ownership(taps):
    """A client gives back only what it knows to own."""
    taps.edit(IdleOwnership.next_message, "elif self.may_own and", "elif False and")


@directed(LOOK)
def keep_idle_locks(taps):
    """A client decides on a file's locks until somebody else wants one."""
    taps.replace(FileLocking, "return_idle", lambda self: None)


@directed("an_open_file_is_settled_before_it_goes_back")
def give_open_files_back_unsettled(taps):
    """An idle open file goes back with its deferred size and its journal, also amid a call."""
    taps.around(
        IdleOwnership, "give_up_idle", lambda original, self, now, _: original(self, now, ())
    )


@directed("a_grant_that_crosses_the_return_does_not_count")
def take_grants_from_before_the_return(taps):
    """A client owns an inode again that the leader is about to take for returned."""
    taps.replace(IdleOwnership, "accepts_grant", lambda self, inode: True)
