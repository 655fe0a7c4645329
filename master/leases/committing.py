"""Commits a command of the leader's own, and turns its refusal into a Failure."""

from typing import Any

from dfs.errors import Code, Failure
from dfs.messages.common import Refused
from master.leases.leases import Leases


async def commit(leases: Leases, command: object) -> Any:
    """Return the answer to a command of the log. Raises its refusal."""
    return accepted(await leases.propose(command))


def accepted(answer: Any) -> Any:
    """Return the answer to a command. Raises it if it is a refusal."""
    if isinstance(answer, Refused):
        raise Failure(Code(answer.code), answer.message, errno=answer.errno)
    return answer
