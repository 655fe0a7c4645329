"""Decides which changes of a cluster's state are reported, and formats the notices.

`Debouncer` decides. A worse state is reported after it has lasted for `worse_s`, so that elections
are not reported. The time is added up, so a state that comes and goes is reported, too. A better
state has to last without interruption, and longer after each notice of the last hour. So a cluster
that keeps changing is reported in its worse state, and there are only a few notices per hour.

Each new problem is reported in the same way, whatever the state was before: after `worse_s` in all.
It counts as new again once it has been absent for as long as a better state would have to last.

A notice is one JSON object that several kinds of receivers accept:

    text       text for people; Slack, Mattermost and the like use only this
    id         the same when a notice is sent again because its answer was lost
    cluster, state, was, time, seen_from, problems      for programs
    version, status, alerts, ...   Alertmanager's webhook, version 4, for gateways to mail and SMS
"""

from collections import deque
from collections.abc import Collection
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from dfs import config
from dfs.admin.health.findings import Health, State
from dfs.errors import printable

HOUR_S = 3600.0
FINDINGS_MAX = 10  # in a notice's text; `problems` has all
_NEVER = "0001-01-01T00:00:00Z"  # the end of a continuing alert for Alertmanager


class Debouncer:
    """What was reported last. Decides whether the present health has to be reported.

    Problems are given by their keys (`Health.problems_by_key`).
    """

    def __init__(
        self, reported: State, limits: config.Watch, problems: Collection[str] = ()
    ) -> None:
        self.reported = reported
        self._told_absent_s = dict.fromkeys(problems, 0.0)  # for how long each has been absent
        self._untold = dict[str, tuple[float, float]]()  # how long each has lasted, and until when
        self._limits = limits
        self._looked_s: float | None = None
        self._worse_for_s = 0.0
        self._worse_at_s = float("-inf")
        self._better_from_s: float | None = None
        self._notices_s: deque[float] = deque()  # times of the last notices, oldest first

    @property
    def reported_problems(self) -> frozenset[str]:
        """The problems that would be no news."""
        return frozenset(self._told_absent_s)

    def due(self, now_s: float, state: State, problems: Collection[str] = ()) -> bool:
        """Record the present health. Returns whether to report it; it then counts as reported."""
        elapsed_s = now_s - (self._looked_s if self._looked_s is not None else now_s)
        self._looked_s = now_s
        self._forget_ended(now_s, elapsed_s, problems)
        # A single observation is never enough, since this machine may have slept before it.
        seen_s = min(elapsed_s, self._limits.worse_s / 2)
        has_news = self._has_new_problem(now_s, seen_s, problems)
        if not (self._lasted(now_s, seen_s, state) or has_news):
            return False
        self.reported = state
        for key in problems:
            self._told_absent_s[key] = 0.0
            self._untold.pop(key, None)
        self._worse_for_s, self._better_from_s = 0.0, None
        self._notices_s.append(now_s)
        return True

    def _forget_ended(self, now_s: float, elapsed_s: float, problems: Collection[str]) -> None:
        for key, absent_s in list(self._told_absent_s.items()):
            self._told_absent_s[key] = 0.0 if key in problems else absent_s + elapsed_s
            if self._told_absent_s[key] > self._patience_s(now_s):
                del self._told_absent_s[key]
        for key, (_, until_s) in list(self._untold.items()):
            if key not in problems and now_s - until_s > self._limits.better_s:
                del self._untold[key]

    def _has_new_problem(self, now_s: float, seen_s: float, problems: Collection[str]) -> bool:
        new = [key for key in problems if key not in self._told_absent_s]
        for key in new:
            self._untold[key] = self._untold.get(key, (0.0, now_s))[0] + seen_s, now_s
        return any(self._untold[key][0] >= self._limits.worse_s for key in new)

    def _lasted(self, now_s: float, seen_s: float, state: State) -> bool:
        if state > self.reported:
            self._worse_for_s += seen_s
            self._worse_at_s, self._better_from_s = now_s, None
            return self._worse_for_s >= self._limits.worse_s
        if now_s - self._worse_at_s > self._limits.better_s:
            self._worse_for_s = 0.0
        if state == self.reported:
            self._better_from_s = None
            return False
        if self._better_from_s is None:
            self._better_from_s = now_s
        return now_s - self._better_from_s >= self._patience_s(now_s)

    def _patience_s(self, now_s: float) -> float:
        """Return how long a better state has to last."""
        while self._notices_s and now_s - self._notices_s[0] > HOUR_S:
            self._notices_s.popleft()
        doubled_s: float = self._limits.better_s * 2 ** max(0, len(self._notices_s) - 1)
        return min(doubled_s, self._limits.better_max_s)


@dataclass(frozen=True)
class Notice:
    """A change of state, or a new problem, that has to be reported."""

    cluster: str
    was: State
    health: Health
    time_ns: int
    seen_from: str  # the observing machine, which may itself be disconnected
    earlier: frozenset[str] = frozenset()  # the keys of the problems that earlier notices had

    @property
    def text(self) -> str:
        """Return the text for people: a headline and the findings, the new ones first."""
        state, found = self.health.state, self.health.problems_by_key
        problems = [found[key] for key in sorted(found, key=self.earlier.__contains__)]
        lines = [f"dfs cluster {printable(self.cluster)}: {state.name}, {self.health.meaning}"]
        seen = f"seen from {printable(self.seen_from)} at {iso(self.time_ns)}"
        lines[0] += f" (was {self.was.name}; {seen})"
        lines += [f"- {printable(finding.text)}" for finding in problems[:FINDINGS_MAX]]
        if len(problems) > FINDINGS_MAX:
            lines.append(f"- and {len(problems) - FINDINGS_MAX} more: see `dfs status`")
        return "\n".join(lines)

    def as_dict(self) -> dict[str, Any]:
        """Return the document to send."""
        state = self.health.state
        return {
            "text": self.text,
            "id": f"{self.cluster}-{self.time_ns}",
            "cluster": self.cluster,
            "state": state.word,
            "was": self.was.word,
            "time": iso(self.time_ns),
            "seen_from": self.seen_from,
            "problems": [finding.as_dict() for finding in self.health.problems],
            **self._as_alertmanager(),
        }

    def _as_alertmanager(self) -> dict[str, Any]:
        state, time = self.health.state, iso(self.time_ns)
        status = "resolved" if state is State.SAFE else "firing"
        labels = {"alertname": "DfsState", "cluster": self.cluster}
        labels["severity"] = "critical" if state >= State.ENDANGERED else "warning"
        about = {"summary": self.text.partition("\n")[0], "description": self.text}
        alert = {
            "status": status,
            "labels": labels,
            "annotations": about,
            "startsAt": time,
            "endsAt": time if state is State.SAFE else _NEVER,
            "generatorURL": "",
            "fingerprint": f"dfs-{self.cluster}",
        }
        return {
            "version": "4",
            "groupKey": f"dfs-{self.cluster}",
            "truncatedAlerts": 0,
            "status": status,
            "receiver": "dfs",
            "groupLabels": {"alertname": "DfsState"},
            "commonLabels": labels,
            "commonAnnotations": about,
            "externalURL": "",
            "alerts": [alert],
        }


def iso(time_ns: int) -> str:
    """Format a time in UTC, to the second, for programs."""
    return datetime.fromtimestamp(time_ns // 10**9, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
