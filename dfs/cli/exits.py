"""All exit codes of `dfs`.

0    done, with all that the command says
1    it failed, and one line on standard error says why; a command that checks has found problems
2    the command line or a configuration file is wrong, or requests something impossible (an unknown
     id, or the removal of a server that still has data); nothing was done
3    the cluster, or the part of it that was needed, could not be reached
4    partly done: some files or steps failed, or something is left out, with a line for each
5    `dfs fsck`: everything is readable, but copies are missing, or there are useless ones
6    `dfs fsck`: the metadata are inconsistent
7    `dfs fsck`: some data cannot be read: copies are missing, damaged, or out of reach
130  interrupted with Ctrl-C
141  the reader of standard output has ended (as in `dfs ls | head`)
"""

import enum

from dfs.errors import Code, Failure


class Exit(enum.IntEnum):
    OK = 0
    FAILURE = 1
    USAGE = 2
    UNREACHABLE = 3
    PARTIAL = 4
    DEGRADED = 5
    INCONSISTENT = 6
    UNREADABLE = 7
    INTERRUPTED = 130
    PIPE = 141


_OF_CODE = {
    Code.CONFIG: Exit.USAGE,
    Code.NOT_LEADER: Exit.UNREACHABLE,
    Code.UNAVAILABLE: Exit.UNREACHABLE,
    Code.CONNECTION_LOST: Exit.UNREACHABLE,
    Code.TIMEOUT: Exit.UNREACHABLE,
    Code.UNAUTHENTICATED: Exit.UNREACHABLE,
}


def exit_for_answers(missing: int, asked: int) -> Exit:
    """Return the exit code of a command that has asked several servers."""
    if not missing:
        return Exit.OK
    return Exit.UNREACHABLE if missing == asked else Exit.PARTIAL


def exit_for(failure: Failure) -> Exit:
    """Return the exit code for a command that ended with this failure."""
    return _OF_CODE.get(failure.code, Exit.FAILURE)
