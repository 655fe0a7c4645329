"""The wire form of a `Failure`: the header of an ERROR or REJECT frame. Wire id 200.

dfs/net/rpc has its own message for this, because `dfs.messages` depends on this package.
"""

from dfs.errors import Code, Failure
from dfs.net.rpc.codec import Message

_TEXT_MAX_CHARS = 4096  # per text; longer ones are truncated

_CODES = {int(code): code for code in Code}


class Problem(Message, tag=200):
    """The fields of `dfs.errors.Failure`."""

    code: int
    errno: int
    message: str
    detail: str = ""


def to_problem(failure: Failure) -> Problem:
    """Convert a failure. Text that is not UTF-8 (a file name in a sentence) is replaced."""
    return Problem(failure.code, failure.errno, _clean(failure.message), _clean(failure.detail))


def to_failure(problem: Problem) -> Failure:
    """Convert to an exception.

    An unknown code of a newer peer becomes ERRNO, with the peer's errno.
    """
    code = _CODES.get(problem.code, Code.ERRNO)
    return Failure(code, problem.message, errno=problem.errno, detail=problem.detail)


def _clean(text: str) -> str:
    return text[:_TEXT_MAX_CHARS].encode("utf-8", "replace").decode("utf-8")
