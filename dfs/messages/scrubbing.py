"""Scrub and quarantine: requests of operators to the chunkservers. Wire ids 155-159, 185-189."""

import enum

from dfs.net.rpc.codec import Message


class ListQuarantine(Message, tag=155):
    """List a disk's quarantine: at most `limit` names above `after`. Answers QuarantinePage."""

    disk: str
    after: str
    limit: int


class QuarantinedFile(Message, tag=156):
    """`block` is -1 for a whole replica file."""

    name: str
    handle: int
    block: int
    bytes: int
    when_ns: int
    why: str


class QuarantinePage(Message, tag=157):
    files: tuple[QuarantinedFile, ...]
    complete: bool  # no page follows


class ClearQuarantine(Message, tag=158):
    """Delete the quarantined files of a disk, "" for every disk. Answers QuarantineCleared."""

    disk: str


class QuarantineCleared(Message, tag=159):
    files: int
    bytes: int


class ScrubAction(enum.IntEnum):
    START = 0  # start a pass now if none is in progress; ends a pause
    PAUSE = 1  # stop at the present position, also across restarts
    RESUME = 2  # end a pause


class ControlScrub(Message, tag=185):
    """To a chunkserver, for all its disks. Answers ScrubStatus."""

    action: int  # a ScrubAction


class GetScrubStatus(Message, tag=186):
    """To a chunkserver. Answers ScrubStatus."""


class ScrubPass(Message, tag=187):
    """One pass over a whole disk. All fields are zero if there was none."""

    began_ns: int = 0
    ended_ns: int = 0  # 0: it is in progress
    replicas: int = 0
    bytes: int = 0
    found: int = 0  # damaged blocks, and replicas that could not be read


class DiskScrub(Message, tag=188):
    """One disk's scrub. `state`: running, waiting (for the next pass), paused, off, or failed."""

    path: str
    state: str
    current: ScrubPass
    last: ScrubPass
    position: int = 0  # the handle of the replica that was verified last
    fraction: float = 0.0
    eta_s: float = -1.0  # until the present pass ends; -1: unknown
    bytes_per_s: float = 0.0  # recent rate
    next_in_s: float = 0.0  # until the next pass begins
    damaged_blocks: int = 0
    read_errors: int = 0
    quarantined_blocks: int = 0
    quarantined_replicas: int = 0
    quarantined_bytes: int = 0


class ScrubStatus(Message, tag=189):
    server: int
    disks: tuple[DiskScrub, ...]
