"""Checks one register: something that has one value at a time, as a name has one file or none.

Each call takes effect at some moment of its interval. So a value can be seen only within the span
of a change that set it. That span begins when the change begins. It is over once a call has ended
that began after the change, and that set or saw another value. Every rule follows from this, so
none rejects what one file system could do. The time grows with changes times calls.

What a lost mount did or saw may be undone. It proves nothing about calls that end after the loss.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from operator import attrgetter

from tests.coherence.findings import Kind, Violation
from tests.coherence.history import NEVER, Act, Call

_NOBODY = Call(Act.OTHER, 0, "nobody", -NEVER, -NEVER)


@dataclass(slots=True, eq=False)
class Fact:
    """At some moment of this interval, the register had one of these values."""

    call: Call
    values: frozenset[str]
    began: float
    ended: float  # NEVER for a change that may or may not have happened
    until: float = NEVER  # from then on it may be undone


_NO_END = Fact(_NOBODY, frozenset(), NEVER, NEVER)
Span = tuple[Fact, Fact]  # a change, and the first fact that shows its value to be gone


class Register:
    def __init__(self, subject: str, first: str) -> None:
        self._subject = subject
        self._first = Fact(_NOBODY, frozenset([first]), -NEVER, -NEVER)
        self.changes: list[Fact] = []  # each has one value
        self.looks: list[Fact] = []
        # What calls found that succeed only if the register has its first value and then set
        # another, or the reverse. No two of them can have found the result of the same change.
        self.claims: list[Fact] = []

    def violations(self, losses: Iterable[float]) -> Iterator[Violation]:
        """A fact that one rule rejects is left out of the later ones, so it accuses no others."""
        epochs = [-NEVER, *sorted(losses)]
        facts = sorted([*map(self._widened, self.looks), *self.claims], key=attrgetter("ended"))
        for rule in (self._after_changes, self._winners, self._at_rest, self._after_looks):
            found = dict(rule(facts, epochs))
            facts = [fact for fact in facts if fact not in found] if found else facts
            for fact, (kind, text) in found.items():
                saw = f"{_told(fact.call)} finds {self._subject} {_values(fact)}"
                yield Violation(kind, fact.call, f"{saw}, {text}")

    def _widened(self, look: Fact) -> Fact:
        """Until a change returns, its own mount may show what was there when it began."""
        began = look.began
        for change in self.changes:
            if change.began < began and look.began <= change.ended:
                began = change.began if change.call.mount == look.call.mount else began
        return look if began == look.began else replace(look, began=began)

    def _spans(self, proofs: Sequence[Fact], epoch: float) -> list[Span]:
        firm = [proof for proof in proofs if proof.until > epoch]

        def end(change: Fact) -> Fact:
            later = (p for p in firm if p.began > change.ended and not change.values <= p.values)
            return min(later, key=attrgetter("ended"), default=_NO_END)

        return [(change, end(change)) for change in (self._first, *self.changes)]

    # -- the rules: each gets the facts in the order of their ends

    def _after_changes(self, facts: list[Fact], epochs: list[float]) -> Iterator[tuple]:
        return self._outside_of_spans(facts, epochs, self.changes, Kind.OLD)

    def _after_looks(self, facts: list[Fact], epochs: list[float]) -> Iterator[tuple]:
        return self._outside_of_spans(facts, epochs, [*self.changes, *facts], Kind.BACKWARDS)

    def _outside_of_spans(
        self, facts: list[Fact], epochs: list[float], proofs: list[Fact], kind: Kind
    ) -> Iterator[tuple]:
        spans: dict[float, list[Span]] = {}
        for fact in facts:
            epoch = epochs[bisect_right(epochs, fact.ended) - 1]
            if epoch not in spans:
                spans[epoch] = self._spans(proofs, epoch)
            ends = [
                end
                for change, end in spans[epoch]
                if change.began <= fact.ended and change.values <= fact.values
            ]
            if not ends:
                yield fact, (Kind.EARLY, "which nobody had begun to bring about")
            elif (end := max(ends, key=attrgetter("ended"))).ended < fact.began:
                late_ms = (fact.call.began - end.ended) * 1000
                yield fact, (kind, f"{late_ms:.1f} ms after it was {_witnessed(end)}")

    def _winners(self, facts: list[Fact], epochs: list[float]) -> Iterator[tuple]:
        all_claims = set(self.claims)
        claims = [fact for fact in facts if fact in all_claims]
        if len(claims) < 2:
            return

        def is_first(fact: Fact) -> bool:
            return fact.values == self._first.values

        for epoch, following in zip(epochs, [*epochs[1:], NEVER], strict=True):
            spans = self._spans(self.changes, epoch)
            firm = [claim for claim in claims if claim.until > epoch and claim.ended < following]
            for is_chosen in (is_first, lambda fact: not is_first(fact)):
                for claim, rival in _unmatched(firm, spans, is_chosen):
                    yield claim, (Kind.WINNERS, f"and succeeds like {_by(rival.call)}")

    def _at_rest(self, facts: list[Fact], epochs: list[float]) -> Iterator[tuple]:
        rest = max((change.ended for change in self.changes), default=NEVER)
        settled = [fact for fact in facts if fact.began > rest and fact.until == NEVER]
        surest = min(settled, key=lambda fact: len(fact.values), default=None)
        for fact in settled:
            if fact.values.isdisjoint(surest.values):
                yield fact, (Kind.SPLIT, f"but after its last change it was {_witnessed(surest)}")


def _unmatched(
    claims: list[Fact], spans: list[Span], is_chosen: Callable[[Fact], bool]
) -> Iterator[tuple[Fact, Fact]]:
    """The claims for which no span is left, each with the claim that took the last one.

    In the order of their ends, each takes the span that ends first. No other choice serves more.
    """
    waiting = sorted((span for span in spans if is_chosen(span[0])), key=lambda s: -s[0].began)
    ends: list[float] = []
    rival = _NO_END
    for claim in filter(is_chosen, claims):
        while waiting and waiting[-1][0].began <= claim.ended:
            insort(ends, waiting.pop()[1].ended)
        if (at := bisect_left(ends, claim.began)) < len(ends):
            del ends[at]
            rival = claim
        else:
            yield claim, rival


def _told(call: Call) -> str:
    words = [call.act, call.name, call.to, call.refusal and f"({call.refusal})"]
    return " ".join(filter(None, words))


def _by(call: Call) -> str:
    return f"{_told(call)} of {call.program} at {call.began:.4f}"


def _values(fact: Fact) -> str:
    values = sorted(fact.values)
    return " or ".join(values[:3]) + (" or another" if values[3:] else "")


def _witnessed(fact: Fact) -> str:
    return f"{_values(fact)} by {_by(fact.call)}"
