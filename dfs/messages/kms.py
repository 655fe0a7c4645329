"""How processes are doing with their wrapped keys. Wire ids 1400 to 1429.

No message contains a key, plain or wrapped. Chunkservers report with their heartbeats (`Storage`).
"""

from dfs.net.rpc.codec import Message

REPORT_S, SILENT_S = 5.0, 20.0
FAILING_MAX = 16  # key ids in one report


class KeyState(Message, tag=1400):
    """A class's key or an S3 key id, in one process. `version` is that of its transit key.

    `problem` says why it cannot be unwrapped. It is then in memory until `expires_ns`; 0: it is
    missing.
    """

    name: str
    transit_key: str
    version: int
    problem: str = ""
    expires_ns: int = 0

    @property
    def is_missing(self) -> bool:
        return bool(self.problem) and not self.expires_ns


class GatewayKeys(Message, tag=1401):
    """From an S3 gateway to the leader, if there are key ids. Answers Done.

    `failing` are those with a problem, the worst first.
    """

    session: int
    gateway: str  # for people
    failing: tuple[KeyState, ...] = ()
