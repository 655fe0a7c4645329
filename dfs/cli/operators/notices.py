"""Decides which changes of a cluster's state are reported, and formats the notices.

`Debouncer` decides. A worse state is reported after it has lasted for `worse_s`, so that elections
are not reported. The time is added up, so a state that comes and goes is reported, too. A better
state has to last without interruption, and longer after each notice of the last hour. So a cluster
that keeps changing is reported in its worse state, and there are only a few notices per hour.

A notice is one JSON object that several kinds of receivers accept:

    text       text for people; Slack, Mattermost and the like use only this
    id         the same when a notice is sent again because its answer was lost
    cluster, state, was, time, seen_from, problems      for programs
    version, status, alerts, ...   Alertmanager's webhook, version 4, for gateways to mail and SMS
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from dfs import config
from dfs.admin.health import Health, State
from dfs.errors import printable

HOUR_S = 3600.0
FINDINGS_MAX = 10  # in a notice's text; `problems` has all
_NEVER = "0001-01-01T00:00:00Z"  # the end of a continuing alert for Alertmanager


class Debouncer:
    """The state that was reported last. Decides whether the present one has to be reported."""

    def __init__(self, reported: State, limits: config.Watch) -> None:
        self.reported = reported
        self._limits = limits
        self._looked_s: float | None = None
        self._worse_for_s = 0.0
        self._worse_at_s = float("-inf")
        self._better_from_s: float | None = None
        self._notices_s: deque[float] = deque()  # times of the last notices, oldest first

    def due(self, now_s: float, state: State) -> bool:
        """Record the present state. Returns whether to report it; it then counts as reported."""
        if not self._lasted(now_s, state):
            return False
        self.reported = state
        self._worse_for_s, self._better_from_s = 0.0, None
        self._notices_s.append(now_s)
        return True

    def _lasted(self, now_s: float, state: State) -> bool:
        elapsed_s = now_s - (self._looked_s if self._looked_s is not None else now_s)
        self._looked_s = now_s
        if state > self.reported:
            # A single observation is never enough, since this machine may have slept before it.
            self._worse_for_s += min(elapsed_s, self._limits.worse_s / 2)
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
    """A change of state that has to be reported."""

    cluster: str
    was: State
    health: Health
    time_ns: int
    seen_from: str  # the observing machine, which may itself be disconnected

    @property
    def text(self) -> str:
        """Return the text for people: a headline and the findings."""
        state, problems = self.health.state, self.health.problems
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
