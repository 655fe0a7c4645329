"""Chooses the code of a pack, and the servers for its pieces or copies. Pure.

`auto` is never less safe than three copies, and always leaves a zone to rebuild in. No zone gets
more than m pieces, so any one zone may fail. A small pack is not worth the files of its pieces. It
is replicated, with enough copies to survive as many failures as the code would. No machine gets two
pieces or copies.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from dfs.messages.classes import StorageClass
from master.chunks.placement import Candidate, one_per_machine

AUTO = ((10, 6, 3), (8, 4, 3), (7, 3, 3))  # from so many zones on: k and m


class Form(NamedTuple):
    """k + m pieces, or with m = 0 so many copies."""

    k: int
    m: int
    copies: int = 1

    @property
    def servers(self) -> int:
        return self.k + self.m if self.m else self.copies

    @property
    def per_zone(self) -> int:
        return self.m or self.copies

    def __str__(self) -> str:
        copies = "1 copy" if self.copies == 1 else f"{self.copies} copies"
        return f"{self.k}+{self.m}" if self.m else copies


def form_for(one: StorageClass, zones: Sequence[str], copies: int, *, is_small: bool) -> Form:
    """Return the form of a new body, given the zone of each machine that could take it."""
    k, m = one.k, one.m
    if not k:
        k, m = next(((k, m) for least, k, m in AUTO if len(set(zones)) >= least), (1, 0))
    return Form(1, 0, max(copies, m + 1)) if is_small or not m else Form(k, m)


def fits(form: Form, zones: Iterable[str]) -> bool:
    """Whether machines in these zones can carry the form."""
    return sum(min(count, form.per_zone) for count in Counter(zones).values()) >= form.servers


def spread(
    ranked: Sequence[Candidate], count: int, per_zone: int, taken: Iterable[str] = ()
) -> tuple[int, ...]:
    """Choose up to `count` servers, each in the zone that has fewest so far, and else by rank.

    `taken` are the zones of the pieces that are placed already.
    """
    used, left, chosen = Counter(taken), one_per_machine(ranked), list[int]()
    while len(chosen) < count and (left := [c for c in left if used[c.zone] < per_zone]):
        best = min(left, key=lambda candidate: used[candidate.zone])
        left.remove(best)
        used[best.zone] += 1
        chosen.append(best.server)
    return tuple(chosen)
