"""What an operation costs the processes of each system, role by role.

Processor time hardly depends on what else the machine does, so it compares two commits even where
others work.
"""

import statistics
from collections.abc import Iterable

from processes import LOOPS, ROLES
from table import lines, markdown, shown
from workloads.lines import BLOCKS
from workloads.place import Costs

Spent = dict[str, list[Costs]]  # by system; all have as many runs


def processor_table(spent: Spent) -> str:
    """Markdown. The system named first is ours; the last columns compare the sums with it."""
    ours, *others = spent
    head = ["ms of processor time for an operation"]
    head += [f"{name}: {' + '.join(ROLES)}" for name in spent]
    head += [f"{other} takes times as much" for other in others]
    rows = [head, ["---", *("---:" for _ in head[1:])]]
    for what in lines(spent[ours]):
        costs = [cost(what, runs) for runs in spent.values()]
        total, *totals = (sum(one.values()) for one in costs)
        sums = (" + ".join(map(shown, one.values())) or "–" for one in costs)
        rows.append([what, *sums, *(shown(other / total if total else None) for other in totals)])
    return markdown(rows)


def cost(what: str, runs: list[Costs], roles: Iterable[str] = ROLES) -> dict[str, float]:
    """The medians of the runs, of the roles that are known."""
    found = [run[what] for run in runs if what in run]
    known = [role for role in roles if any(role in one for one in found)]
    return {role: statistics.median(one.get(role, 0.0) for one in found) for role in known}


def processor_summary(spent: Spent) -> dict[str, dict[str, dict[str, float]]]:
    """The same for programs: by system, line and role."""
    return {name: {what: cost(what, runs) for what in lines(runs)} for name, runs in spent.items()}


def loop_summary(spent: Spent) -> dict[str, dict[str, dict[str, float]]]:
    """The ms that a MiB of each stream takes the busiest event loops: by system, line and loop.

    A loop has one core, so this bounds a process on any machine. The peers work in many threads.
    What an idle loop would have used meanwhile is included.
    """
    return {
        name: {what: for_a_mib(what, runs) for what in lines(runs) if what.endswith("B/s")}
        for name, runs in spent.items()
        if name.partition("@")[0] == "dfs"
    }


def for_a_mib(what: str, runs: list[Costs]) -> dict[str, float]:
    blocks = next(((1 << 20) // block for size, block in BLOCKS.items() if size in what), 1)
    return {loop: ms * blocks for loop, ms in cost(what, runs, LOOPS.values()).items()}


def loop_table(spent: Spent) -> str:
    """Markdown; empty if no stream of dfs was measured."""
    found = loop_summary(spent)
    columns = [(name, loop) for loop in LOOPS.values() for name in found]
    head = ["ms of the event loop for a MiB", *map(": ".join, columns)]
    rows = [
        [what, *(shown(found[name][what].get(loop)) for name, loop in columns)]
        for what in lines(list(found.values()))
    ]
    return markdown([head, ["---", *("---:" for _ in columns)], *rows]) if rows else ""
