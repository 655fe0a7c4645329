"""Lists of files that sync clients may remove without asking their users.

Each is a document of `[first id, last id, time in seconds]`, the oldest first. Forgetting an entry
is safe: a device then asks. `rewound-files/all` has the files that rewinds have removed or
replaced. It counts for everybody, since a rewind takes a snapshot first.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import pairwise

from dfs.client import Client
from dfs.files.documents import Documents

RUNS_MAX = 20_000  # in one document
KEPT_S = 14 * 86_400
ALL = "all"
Runs = list[tuple[int, int, int]]


def of_rewinds(client: Client) -> Documents[Runs]:
    return Documents(client.env, client, Runs, "rewound-files", decoded=8)


async def add(documents: Documents[Runs], name: str, ids: Sequence[int], now_ns: int) -> None:
    new: Runs = []
    for id in sorted(ids):
        first = new.pop()[0] if new and id <= new[-1][1] + 1 else id
        new.append((first, id, now_ns // 10**9))
    await documents.put(name, lambda old: (_current(old or [], now_ns) + new)[-RUNS_MAX:])


async def withdraw(documents: Documents[Runs], name: str, ids: Sequence[int]) -> None:
    """Another removal of these files has to be confirmed again."""
    ids = sorted(ids)

    def without(runs: Runs) -> Runs:
        rest: Runs = []
        for first, last, time_s in runs:
            gaps = first - 1, *ids[bisect_left(ids, first) : bisect_right(ids, last)], last + 1
            rest += ((low + 1, high - 1, time_s) for low, high in pairwise(gaps) if high > low + 1)
        return rest[-RUNS_MAX:]

    if ids:
        await documents.change(name, without)


def among(ids: Sequence[int], runs: Runs, now_ns: int) -> list[int]:
    """Return those of the ids that these runs confirm."""
    ids, found, end = sorted(ids), list[int](), 0
    for first, last, _ in sorted(_current(runs, now_ns)):
        start = bisect_left(ids, first, end)
        end = bisect_right(ids, last, start)
        found += ids[start:end]
    return found


def _current(runs: Runs, now_ns: int) -> Runs:
    return [run for run in runs if abs(now_ns // 10**9 - run[2]) < KEPT_S]
