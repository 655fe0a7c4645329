"""The states of a cluster, and the findings that lead to them. `assessment` describes both."""

import enum
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

STALLED_S = 5.0  # a disk without progress for so long hangs

_LINES = {  # the meaning of each state, in one line
    "safe": "every chunk has all its copies",
    "degraded": "all data can be read, but something lacks",
    "endangered": "data has its last copy left, or cannot be read",
    "unavailable": "nothing can be read or changed",
}


class State(enum.IntEnum):
    SAFE = 0
    DEGRADED = 1
    ENDANGERED = 2
    UNAVAILABLE = 3

    @property
    def word(self) -> str:
        return self.name.lower()

    @property
    def meaning(self) -> str:
        return _LINES[self.word]


@dataclass(frozen=True)
class Finding:
    """One finding. `state` is the best state that the cluster can have with it.

    `subject` tells findings of one code apart, such as those of two servers. Unlike the text, it
    stays the same for as long as the problem lasts.
    """

    state: State
    code: str
    text: str
    subject: str = ""

    def as_dict(self) -> dict[str, str]:
        """Return the finding for `--json`."""
        return {"state": self.state.word, "code": self.code, "text": self.text}


def about(subject: str, findings: Iterable[Finding]) -> Iterator[Finding]:
    """Put a subject before those that the findings have, as a server's before its disks'."""
    return (replace(one, subject=f"{subject} {one.subject}".strip()) for one in findings)


@dataclass(frozen=True)
class Health:
    """The state and the findings, worst first. `is_seen`: a leader has answered.

    With several shards, `is_seen` needs all their leaders. `is_partial`: some shards work.
    """

    state: State
    findings: tuple[Finding, ...]
    is_seen: bool = True
    is_partial: bool = False

    @property
    def meaning(self) -> str:
        if self.is_partial and self.state is State.UNAVAILABLE:
            return "the volumes of some shards cannot be read or changed"
        is_known = self.is_seen or self.state is State.UNAVAILABLE
        return self.state.meaning if is_known else "its state cannot be seen from this machine"

    @property
    def problems(self) -> tuple[Finding, ...]:
        return tuple(f for f in self.findings if f.state > State.SAFE)

    @property
    def problems_by_key(self) -> dict[str, Finding]:
        """The problems, each under a key that is the same in later judgements."""
        found, counts = {}, Counter[str]()
        for one in self.problems:
            counts[name := f"{one.code} {one.subject}".strip()] += 1
            found[f"{name} #{counts[name]}"] = one
        return found

    @property
    def notes(self) -> tuple[Finding, ...]:
        return tuple(f for f in self.findings if f.state is State.SAFE)
