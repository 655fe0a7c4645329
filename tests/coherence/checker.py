"""Finds the calls of a history that one file system on one machine could not have answered so.

It is a pure function of the history, and knows neither processes nor clocks. Faults excuse only
what the contracts C1, C2 and C4 allow:
- From its loss on, a mount's programs may get errors. Its changes may be gone, unless they were
  synced or another mount has seen them.
- While a mount's process does not run, its mappings and sendfile may show the past. If that ends
  its session, others' appends may land between the parts of one that it had committed in part.
One exception of the kernel is excused always: amid a write through the cache, readers on the same
mount may see its bytes, and then the old ones again.

The rules for names are in `tests.coherence.name_checker`.
"""

import operator
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate, groupby, pairwise

from tests.coherence.findings import Kind, Violation
from tests.coherence.history import CHANGES, NEVER, Act, Call, History, Way
from tests.coherence.name_checker import name_violations

UNCOMMITTED_S = 3.0  # for which a mount keeps what it has answered, by default


def violations(history: History) -> list[Violation]:
    """All violations, in the order in which their calls began."""
    checker = _Checker(history)
    found = [
        *checker.failures(),
        *checker.records(),
        *checker.leftovers(),
        *checker.fetches(),
        *checker.counters(),
        *checker.sizes(),
        *checker.appends(),
        *checker.turns(),
        *name_violations(history),
    ]
    return sorted(found, key=lambda violation: violation.call.began)


class _Facts:
    """Numbers that each hold from one time until another: (since, until, number)."""

    def __init__(
        self, facts: Iterable[tuple[float, float, float]], combine: Callable = max
    ) -> None:
        self._combine = combine
        by_end = defaultdict(list)  # few, since only losses end facts
        for since, until, number in sorted(facts):
            by_end[until].append((since, number))
        self._groups = []
        for until, group in by_end.items():
            times, numbers = zip(*group, strict=True)
            self._groups.append((until, times, list(accumulate(numbers, combine))))

    def throughout(self, began: float, ended: float) -> float:
        """The combination of those that held in this whole interval; 0 without any."""
        result = 0
        for until, times, combined in self._groups:
            count = bisect_left(times, began)
            if count and (until == NEVER or ended < until):
                result = self._combine(result, combined[count - 1])
        return result


class _Checker:
    def __init__(self, history: History) -> None:
        self._history = history
        self._calls: dict[Act, dict[int, list[Call]]] = defaultdict(lambda: defaultdict(list))
        self._synced: dict[str, float] = {}  # by program, when its last sync began
        for call in sorted(history.calls, key=lambda call: call.began):
            self._calls[call.act][call.key].append(call)
            if call.act is Act.SYNC and call.ended != NEVER:
                self._synced[call.program] = call.began

    # -- what faults excuse

    def _loss(self, call: Call) -> float:
        return self._history.losses.get(call.mount, NEVER)

    def _holds_until(self, change: Call) -> float:
        is_synced = change.ended <= self._synced.get(change.program, -NEVER)
        return NEVER if is_synced else self._loss(change)

    def _may_be_old(self, look: Call) -> bool:
        return look.way is Way.PAGES and any(
            stop.mount == look.mount and stop.began <= look.ended and look.began <= stop.ended
            for stop in self._history.stops
        )

    def _may_be_parted(self, append: Call) -> bool:
        return append.mount in self._history.losses and any(
            stop.began - UNCOMMITTED_S <= append.ended and append.began <= stop.ended != NEVER
            for stop in self._history.stops
            if stop.mount == append.mount
        )

    # -- the rules

    def failures(self) -> Iterator[Violation]:
        for call in self._history.calls:
            if call.act is Act.STUCK:
                yield Violation(Kind.STUCK, call, call.note)
            elif call.act is Act.ERROR and not self._is_after_loss(call):
                yield Violation(Kind.ERROR, call, call.note)
            elif call.act is Act.SHORT and not self._is_failed_fill(call):
                yield Violation(Kind.SHORT, call, f"{call.value} bytes of record {call.key}")

    def _is_after_loss(self, call: Call) -> bool:
        return call.mount in self._history.losses and call.ended >= self._loss(call)

    def _is_failed_fill(self, call: Call) -> bool:
        """A read that fails after its first page returns a short count in place of the error."""
        return self._is_after_loss(call) and bool(call.value)

    def records(self) -> Iterator[Violation]:
        for key, reads in self._calls[Act.READ].items():
            yield from self._record(key, self._calls[Act.WRITE][key], reads)

    def _record(self, key: int, writes: list[Call], reads: list[Call]) -> Iterator[Violation]:
        returned = _Facts((w.ended, self._holds_until(w), w.value) for w in writes)
        begins = [write.began for write in writes]
        # A store into a mapping shows on its own mount before it is written back.
        storing = {write.mount for write in writes if write.way is Way.PAGES}
        witnesses = (r for r in reads if r.value is not None and r.mount not in storing)
        seen = _Facts((r.ended, self._loss(r), r.value) for r in witnesses)
        for read in reads:
            due = returned.throughout(read.began, read.ended)
            newest = seen.throughout(read.began, read.ended)
            begun = bisect_right(begins, read.ended)
            if read.most > begun:
                yield Violation(Kind.EARLY, read, f"record {key} has {read.most}, of {begun} begun")
            elif self._may_be_old(read):
                continue
            elif read.least < due:
                late_ms = (read.began - writes[int(read.least)].ended) * 1000
                text = f"record {key} has {read.least} for {due}, outdated since {late_ms:.1f} ms"
                yield Violation(Kind.OLD, read, text)
            elif read.is_garbled and due == begun:
                yield Violation(Kind.TORN, read, f"record {key} has bytes that nobody wrote there")
            elif read.value is not None and read.value < newest:
                if read.value == newest - 1 and _is_being_copied(writes[read.value], read):
                    continue
                text = f"record {key} has {read.value} after {newest} was read"
                yield Violation(Kind.BACKWARDS, read, text)

    def leftovers(self) -> Iterator[Violation]:
        for key, writes in self._calls[Act.WRITE].items():
            died_at = self._history.deaths.get(writes[0].mount, NEVER) if writes else NEVER
            later = (read for read in self._calls[Act.READ][key] if read.began > died_at)
            sound = [r for r in later if not (self._may_be_old(r) or self._is_after_loss(r))]
            for before, read in pairwise(sound):
                if (before.least, before.most) != (read.least, read.most):
                    text = f"record {key} has {read.most} after {before.most}; its writer is dead"
                    yield Violation(Kind.UNSETTLED, read, text)

    def fetches(self) -> Iterator[Violation]:
        """Linux drops all pages when it sees a new mtime, so a program's own change counts, too."""
        if len({call.program for call in self._history.calls}) > 1:
            return
        cached = set()
        for call in sorted(self._history.calls, key=lambda call: call.began):
            if call.act in CHANGES:
                cached.clear()
            elif call.act is Act.READ:
                if call.has_fetched and call.key in cached:
                    yield Violation(Kind.UNCACHED, call, f"record {call.key} was fetched again")
                cached.add(call.key)

    def counters(self) -> Iterator[Violation]:
        for key, counts in self._calls[Act.COUNT].items():
            # The lock orders them by their beginnings, so two that overlap are compared too.
            returned = _Facts(
                (c.began, self._holds_until(c), c.value) for c in counts if c.ended != NEVER
            )
            highest = 0
            for count in counts:
                found, due = count.value - 1, returned.throughout(count.began, count.began)
                if found > highest:
                    text = f"counter {key} is {found}, and was raised only to {highest}"
                    yield Violation(Kind.EARLY, count, text)
                elif found < due and not self._has_lost_its_lock(count):
                    text = f"counter {key} is {found}, and was raised to {due}"
                    yield Violation(Kind.LOST, count, text)
                    # Go on from here, so that one lost update is one violation.
                    later = (c for c in counts if c.began >= count.began and c.ended != NEVER)
                    returned = _Facts((c.began, self._holds_until(c), c.value) for c in later)
                highest = max(highest, count.value)

    def _has_lost_its_lock(self, count: Call) -> bool:
        """Then it must not succeed."""
        return count.ended == NEVER and self._is_after_loss(count)

    def sizes(self) -> Iterator[Violation]:
        for key, looks in self._calls[Act.SIZE].items():
            if resizes := self._calls[Act.RESIZE][key]:
                yield from self._resized(resizes, looks)
            else:
                yield from self._grown(looks)

    def _resized(self, resizes: list[Call], looks: list[Call]) -> Iterator[Violation]:
        sizes, begins = [0, *(r.value for r in resizes)], [r.began for r in resizes]
        returned = _Facts((r.ended, self._holds_until(r), n) for n, r in enumerate(resizes, 1))
        for look in looks:
            first = 0 if self._may_be_old(look) else returned.throughout(look.began, look.ended)
            possible = sizes[int(first) : bisect_right(begins, look.ended) + 1]
            if look.least > max(possible):
                text = f"bytes up to {look.least} (nonzero to {look.most}); the size is {possible}"
                yield Violation(Kind.OLD, look, text)
            elif look.most < min(possible) and not self._is_after_loss(look):
                yield Violation(Kind.SHORT, look, f"data ends at {look.most}, not at {possible}")

    def _grown(self, looks: list[Call]) -> Iterator[Violation]:
        appends = [call for calls in self._calls[Act.APPEND].values() for call in calls]
        returned = _Facts(((a.ended, self._holds_until(a), a.value) for a in appends), operator.add)
        begun = _Facts(((a.began, NEVER, a.value) for a in appends), operator.add)
        seen = _Facts((k.ended, self._loss(k), k.least) for k in looks if k.least <= k.most)
        for look in looks:
            if look.least > look.most:
                yield Violation(Kind.TORN, look, f"a zero at {look.most}, of {look.least} bytes")
            elif look.least > (limit := begun.throughout(look.ended, look.ended)):
                yield Violation(Kind.EARLY, look, f"{look.least} bytes, of {limit} begun")
            elif self._may_be_old(look) or self._is_after_loss(look):  # or it is a failed fill
                continue
            elif look.most < (due := returned.throughout(look.began, look.ended)):
                yield Violation(Kind.SHORT, look, f"the end is at {look.most}, not at {due}")
            elif look.most < (due := seen.throughout(look.began, look.ended)):
                yield Violation(Kind.BACKWARDS, look, f"the end is at {look.most} after {due}")

    def appends(self) -> Iterator[Violation]:
        if not self._calls[Act.RUN]:  # nobody has read the finished file
            return
        for tag in sorted({*self._calls[Act.APPEND], *self._calls[Act.RUN]}):
            runs = [run for run in self._calls[Act.RUN][tag] if run.value]
            yield from self._appended(tag, self._calls[Act.APPEND][tag], runs)

    def _appended(self, tag: int, appends: list[Call], runs: list[Call]) -> Iterator[Violation]:
        written, found = [a.value for a in appends], [run.value for run in runs]
        for at, append in enumerate(appends):
            while self._may_be_parted(append) and at + 1 < len(found) and found[at] < append.value:
                found[at : at + 2] = [found[at] + found[at + 1]]
        firm = [a for a in appends if a.ended != NEVER and self._holds_until(a) == NEVER]
        if _is_prefix(found, written, whole=len(firm)):
            return
        kind = Kind.LOST if sum(found) < sum(a.value for a in firm) else Kind.TORN
        left, missing = Counter(found), []
        for append in firm:
            left[append.value] -= 1
            if left[append.value] < 0:
                missing.append(append)
        for append in missing:
            yield Violation(kind, append, f"no run of {append.value} bytes has the tag {tag}")
        if not missing:
            text = f"the tag {tag} has runs of {found[-8:]} bytes, for appends of {written[-8:]}"
            yield Violation(Kind.TORN, runs[0], text)

    def turns(self) -> Iterator[Violation]:
        if not self._history.is_undisturbed:
            return
        appends = (call for calls in self._calls[Act.APPEND].values() for call in calls)
        in_order = sorted(appends, key=lambda append: append.ended)
        turns = [next(calls) for _, calls in groupby(in_order, key=lambda append: append.mount)]
        for number, append in enumerate(turns):
            passed = Counter()
            for earlier in reversed(turns[:number]):
                if earlier.mount == append.mount or earlier.ended < append.began:
                    break
                passed[earlier.mount] += 1
            for mount, count in passed.items():
                if count >= 3:
                    yield Violation(Kind.OVERTAKEN, append, f"mount {mount} had {count} turns")


def _is_prefix(found: list[int], written: list[int], *, whole: int) -> bool:
    """Whether the runs are the appends up to some byte, with at least the first `whole` of them."""
    if found[:whole] != written[:whole] or len(found) > len(written):
        return False
    last = len(found) - 1
    return not found or (found[:last] == written[:last] and found[last] <= written[last])


def _is_being_copied(write: Call, read: Call) -> bool:
    return write.way is Way.COPY and write.mount == read.mount and write.ended > read.began
