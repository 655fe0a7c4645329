"""Spreads the work on many files over tasks, and the questions about them over requests."""

from collections.abc import Awaitable, Callable, Iterator, Sequence

from dfs.client import Client
from dfs.errors import Failure, Refusal
from dfs.files.trees import StoppedError
from dfs.messages.rewind import FILES_MAX, CompareFiles, Comparison, Comparisons
from dfs.tasks.parallel import for_each

AT_ONCE = 16


def batches[T](items: Sequence[T], size: int = FILES_MAX) -> Iterator[tuple[T, ...]]:
    return (tuple(items[at : at + size]) for at in range(0, len(items), size))


async def in_parallel[T](items: Sequence[T], work: Callable[[T], Awaitable[None]]) -> None:
    """After an error no more items are begun. Those in progress are finished, not cancelled."""
    expected = Failure, Refusal, StoppedError
    await for_each(items, work, at_once=AT_ONCE, on_failure="finish", expected=expected)


async def compare(client: Client, pairs: Sequence[tuple[int, int]]) -> list[Comparison]:
    """See `CompareFiles`. All inodes are of one shard."""
    found = list[Comparison]()
    while some := tuple(pairs[len(found) : len(found) + FILES_MAX]):
        leader = (await client.client_of(some[0][0])).shared.leader
        found += (await leader.call(CompareFiles(some), Comparisons)).comparisons
    return found
