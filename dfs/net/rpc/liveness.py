"""Decides whether the peer is still there. The connection's watchdog uses this module.

TCP does not report a peer that lost its power, or a network partition. So a connection gets a
PING if it was silent for `idle_s`, or if a call on it timed out. If the peer then sends nothing
within `answer_s`, the connection is closed. Any received byte counts.
"""

import enum


class Verdict(enum.Enum):
    FINE = "nothing to do"
    ASK = "send a PING"
    GONE = "close the connection"


class Liveness:
    """The state of one peer. `judge` must be called again at `check_at` at the latest."""

    def __init__(self, now: float, idle_s: float, answer_s: float) -> None:
        self.check_at = now + idle_s
        self._idle_s = idle_s
        self._answer_s = answer_s
        self._sign: object = None
        self._asked = False

    @property
    def asked(self) -> bool:
        """Whether a PING was sent and nothing has been received since."""
        return self._asked

    def judge(self, now: float, sign: object, *, suspicious: bool) -> Verdict:
        """Decide what to do.

        `sign` changes whenever the peer is active; `suspicious` sends a PING at once.
        """
        if sign != self._sign:
            self._sign, self._asked, self.check_at = sign, False, now + self._idle_s
        elif self._asked:
            return Verdict.GONE if now >= self.check_at else Verdict.FINE
        elif suspicious or now >= self.check_at:
            self._asked, self.check_at = True, now + self._answer_s
            return Verdict.ASK
        return Verdict.FINE
