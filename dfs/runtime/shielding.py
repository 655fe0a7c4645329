"""Shields work from cancellation: it is finished even if its caller is cancelled.

A program may be killed at any moment. Work that changes other nodes in several steps must not stop
between two of them, or nobody would know what was done.
"""

from collections.abc import Awaitable, Callable

import trio

from dfs.errors import Code, Failure


async def run_shielded[T](
    nursery: trio.Nursery, work: Callable[[], Awaitable[T]], *, waits: bool = False
) -> T:
    """Do the work in the nursery, and return what it returns, or raise its Failure.

    A caller that is cancelled leaves at once, or `waits` for the end. The work goes on in both
    cases. Only the end of the nursery cancels it; then this raises UNAVAILABLE.
    """
    outcome: list[T | Failure] = []
    is_over = trio.Event()

    async def run() -> None:
        try:
            outcome.append(await work())
        except Failure as failure:
            outcome.append(failure)
        finally:
            is_over.set()

    nursery.start_soon(run)
    with trio.CancelScope(shield=waits):
        await is_over.wait()
    if not outcome:
        await trio.lowlevel.checkpoint_if_cancelled()
        raise Failure(Code.UNAVAILABLE, "it has ended before this was done")
    if isinstance(outcome[0], Failure):
        raise outcome[0]
    return outcome[0]
