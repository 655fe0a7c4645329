"""Checks whether a history is linearizable.

Each operation must seem to happen at one instant between its begin and its end (Herlihy and Wing
1990). An open operation may happen at any time after its begin, or never.

The check goes through the history in time and keeps every possible configuration: a state of the
model, and the set of pending operations that have happened already. (This is the search of Wing and
Gong with Lowe's just-in-time linearization and his cache of configurations.) When an operation
ends, it removes the configurations in which the operation cannot have happened with its answer. If
none is left, this is the first operation that no order explains, and the history up to its end is
the shortest wrong one.

If two configurations have the same state, the one in which fewer open operations have happened can
do everything that the other can. So the other is dropped. This keeps the search small even if many
clients die.

The effort is limited. A history that needs more is undecided, and the caller has to count such
cases.
"""

from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass

from tests.simulation.history import Op

# Returns the possible states after an operation with its answer, or none if the answer is
# impossible. An open operation may have any answer.
type Step[State] = Callable[[State, Op], Iterable[State]]
EFFORT_MAX = 300_000  # configurations; each takes some microseconds
SHOWN_MAX = 12
type Configuration[State] = tuple[State, frozenset[int]]


@dataclass(frozen=True)
class Verdict[State: Hashable]:
    """The result. `stuck`: the first operation that no order explains, or None.

    `settled`: the operations that had ended before, in that order. `concurrent`: the operations
    that were pending at that time. `states`: the possible states just before.
    """

    stuck: Op | None = None
    settled: tuple[Op, ...] = ()
    concurrent: tuple[Op, ...] = ()
    states: tuple[State, ...] = ()
    undecided: bool = False
    effort: int = 0

    @property
    def holds(self) -> bool:
        """Whether it was shown to be linearizable."""
        return self.stuck is None and not self.undecided

    def concerned(self, related: Callable[[Op, Op], bool]) -> list[Op]:
        """Return the last operations that concern the stuck one, in order, to show them."""
        if self.stuck is None:
            return []
        stuck = self.stuck
        before = [op for op in self.settled if related(op, stuck)][-SHOWN_MAX:]
        others = [op for op in self.concurrent if op is not stuck]
        return [*sorted([*before, *others], key=lambda op: op.number), stuck]


def check[State: Hashable](
    ops: Sequence[Op], initial: State, step: Step[State], *, effort_max: int = EFFORT_MAX
) -> Verdict[State]:
    """Whether the operations are linearizable from the initial state."""
    never_end = frozenset(op.number for op in ops if op.is_open)
    search = _Search(initial, step, never_end, effort_max)
    settled: list[Op] = []
    for ends, op in _events(ops):
        if not ends:
            search.begin(op)
            continue
        before = search.states()
        search.end(op)
        if search.is_exhausted:
            return Verdict(undecided=True, effort=search.effort)
        if search.is_stuck:
            concurrent = search.pending()
            return Verdict(op, tuple(settled), concurrent, before, effort=search.effort)
        settled.append(op)
    return Verdict(effort=search.effort)


def parts(ops: Iterable[Op], key: Callable[[Op], Hashable]) -> list[list[Op]]:
    """Group the operations by their object, in the order of first use.

    Linearizability is local: a history is linearizable if and only if those of its objects are.
    """
    found: dict[Hashable, list[Op]] = {}
    for op in ops:
        found.setdefault(key(op), []).append(op)
    return list(found.values())


def _events(ops: Sequence[Op]) -> Iterator[tuple[bool, Op]]:
    """Yield (is it an end, operation) in the order of time. Begins come first at the same time."""
    events = [(op.began_s, 0, op.number, op) for op in ops]
    events += [(op.ended_s, 1, op.number, op) for op in ops if not op.is_open]
    for _, kind, _, op in sorted(events, key=lambda event: event[:3]):
        yield kind == 1, op


class _Found[State: Hashable]:
    """Configurations, without those that one found before can replace (see the module).

    Sets in the order of discovery: dictionaries, so that no run depends on hashing.
    """

    def __init__(self, never_end: frozenset[int]) -> None:
        self._never_end = never_end
        self._spent: dict[Configuration[State], list[frozenset[int]]] = {}

    def add(self, state: State, done: frozenset[int]) -> bool:
        """Add a configuration. Returns whether it is new."""
        spent = done & self._never_end
        rivals = self._spent.setdefault((state, done - spent), [])
        if any(rival <= spent for rival in rivals):
            return False
        rivals[:] = [rival for rival in rivals if not spent <= rival]
        rivals.append(spent)
        return True

    def all(self) -> list[Configuration[State]]:
        return [(state, done | s) for (state, done), spent in self._spent.items() for s in spent]


class _Search[State: Hashable]:
    """All configurations that explain the history so far."""

    def __init__(
        self, initial: State, step: Step[State], never_end: frozenset[int], effort_max: int
    ) -> None:
        self._step, self._never_end, self._effort_max = step, never_end, effort_max
        self._pending: dict[int, Op] = {}
        self._live: list[Configuration[State]] = [(initial, frozenset())]
        self.effort = 0

    @property
    def is_exhausted(self) -> bool:
        return self.effort > self._effort_max

    @property
    def is_stuck(self) -> bool:
        return not self._live

    def pending(self) -> tuple[Op, ...]:
        return tuple(self._pending.values())

    def states(self) -> tuple[State, ...]:
        return tuple(dict.fromkeys(state for state, _ in self._live))

    def begin(self, op: Op) -> None:
        self._pending[op.number] = op

    def end(self, op: Op) -> None:
        """Keep only the configurations in which the operation has happened."""
        survivors, seen = _Found[State](self._never_end), _Found[State](self._never_end)
        # Configurations with few steps come first, since they replace others.
        waiting = deque(self._live)
        for state, done in self._live:
            seen.add(state, done)
        while waiting and not self.is_exhausted:
            self.effort += 1
            state, done = waiting.popleft()
            if op.number in done:
                survivors.add(state, done - {op.number})
                continue
            for reached in self._successors(state, done):
                if seen.add(*reached):
                    waiting.append(reached)
        self._live = survivors.all()
        if self._live:
            del self._pending[op.number]

    def _successors(self, state: State, done: frozenset[int]) -> Iterator[Configuration[State]]:
        """Yield the configurations after any one of the pending operations."""
        for number, op in self._pending.items():
            if number not in done:
                for after in self._step(state, op):
                    if after != state or number not in self._never_end:
                        yield after, done | {number}
