"""Remembers the chunks whose write tokens the leader has ended early (`EndWrites`).

This is only in memory, and bounded. A server that has restarted, was away or has forgotten a chunk
cannot tell which tokens have ended. So it refuses all write tokens from before that time, and
clients get new ones. Times are seconds of the masters' clocks.
"""

from collections import OrderedDict

from dfs.messages.common import Done
from dfs.messages.credentials import ADMISSION_S, EndWrites
from dfs.net.rpc import Request

CHUNKS_REMEMBERED = 65_536


class EndedWrites:
    def __init__(self) -> None:
        self.present_since_s = 0  # when this server has started or returned
        self._ended_s = OrderedDict[int, int]()  # by handle, the oldest first
        self._forgotten_s = 0

    def end(self, request: Request) -> Done:
        message: EndWrites = request.message
        for handle in message.handles:
            self._ended_s[handle] = message.now_ns // 10**9
            self._ended_s.move_to_end(handle)
        while len(self._ended_s) > CHUNKS_REMEMBERED:
            _, self._forgotten_s = self._ended_s.popitem(last=False)
        return Done()

    def has_ended(self, handle: int, issued_s: int, now_ns: int) -> bool:
        """Whether a write token of that time has ended. `now_ns` may be `ADMISSION_S` old."""
        if issued_s < self.present_since_s:
            return True
        # An end in the future means that the clocks were set back. It would refuse new tokens, too.
        latest_s = now_ns / 10**9 + ADMISSION_S
        return issued_s <= self._ended_s.get(handle, self._forgotten_s) <= latest_s
