"""Evidence about disks and links, and the leader's verdicts. Wire ids 1600 to 1619.

A chunkserver appends its `Evidence` to each heartbeat. Only a server that has sent any gets the
other messages. Nothing here is stored.
"""

from dfs.net.rpc.codec import Message

STUCK_S = 2.5  # without progress for so long, a disk is stuck: every caller has given up by then
LINK_TEST_BYTES = 256 << 10  # in each direction
LINK_TEST_S = 2.0  # the longest time for a test
SLOW_LINK_S = 0.035  # a faster test is never slow; this is about 120 Mbit/s
NAMED_MAX = 64  # servers or chunks in one message


class DiskEvidence(Message, tag=1600):
    """How one data directory's disk works."""

    path: str
    stalled_s: float  # for how long it has had work, and has completed nothing
    service_s: float  # its time for one request, without the wait for others; 0: unknown


class Evidence(Message, tag=1601):
    """What a chunkserver has observed."""

    disks: tuple[DiskEvidence, ...]
    loop_stalled_s: float  # for how long its event loop has not run
    slow_from_s: float  # by its configuration, a shorter `service_s` is never slow
    slow_peers: tuple[str, ...] = ()  # addresses where writes have lately been slow, or failed
    rewritten: tuple[int, ...] = ()  # if it is avoided: chunks that clients keep changing


class ServerVerdict(Message, tag=1602):
    """Answers a heartbeat in place of Done, unless all is sound."""

    suspect_disks: tuple[str, ...] = ()
    hung_disks: tuple[str, ...] = ()  # their replicas shall not count as copies
    is_avoided: bool = False  # the server as a whole


class TimeLink(Message, tag=1603):
    """Time some `Echo` requests to the chunkserver at that address. Answers LinkTime."""

    address: str


class LinkTime(Message, tag=1604):
    """The fastest of these requests. The leader adds the other server's load meanwhile."""

    took_s: float  # `LINK_TEST_S` if none was answered
    bytes_per_s: float = 0.0  # of other traffic, in its busier direction
    processor_share: float = 0.0


class Echo(Message, tag=1605):
    """Answers Echoed, with the same payload."""


class Echoed(Message, tag=1606):
    """Counters of the answering process. The bytes do not include echoes."""

    sent_bytes: int
    received_bytes: int
    processor_s: float
