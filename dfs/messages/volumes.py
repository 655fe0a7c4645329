"""Volumes: directories that credentials open. Wire ids 1250 to 1259, 1743."""

import enum

from dfs.messages.shards import Hold
from dfs.net.rpc.codec import Message

RETAINED_PER_QUOTA = 3  # the default limit of a volume's history, in multiples of its byte quota


class VolumeStep(enum.IntEnum):
    BEGIN = 0  # from now on no new hard link crosses the border, and the quota stays
    FINISH = 1  # the sender has found no older link across the border
    REMOVE = 2


class SetVolume(Message, tag=1250):
    """A request, and a command of the log. Answers Done, also when it is repeated.

    The directory must have a quota that is in force. `retained_max` None keeps the present limit.
    """

    inode: int
    step: VolumeStep
    retained_max: int | None = None


class Volume(Message, tag=1251):
    """A volume as the masters store it. Credentials need one that `is_ready`.

    Its history consists of the snapshots with numbers above `after_snapshot`, and the trash records
    from `first_lost_id` on. `retained_max` limits their bytes; 0: no limit, None: the default.
    """

    inode: int
    is_ready: bool = False
    after_snapshot: int = 0
    first_lost_id: int = 0
    retained_max: int | None = None

    def retained_limit(self, bytes_max: int) -> int:
        """Return the limit of its history under that byte quota; 0 for none."""
        return RETAINED_PER_QUOTA * bytes_max if self.retained_max is None else self.retained_max


class GetVolumes(Message, tag=1252):
    """Answers `Volumes`: a page of those with an inode number above `after`."""

    after: int = 0


class VolumeStatus(Message, tag=1253):
    """`blocked`: why its credentials cannot add data now, or "". A limit of 0 is none."""

    inode: int
    path: bytes
    is_ready: bool
    bytes_used: int
    bytes_max: int
    files_used: int
    files_max: int
    retained_max: int
    credentials: tuple[str, ...]
    blocked: str
    region: str = ""  # to which it is bound
    hold: Hold = Hold.NONE


class Volumes(Message, tag=1254):
    volumes: tuple[VolumeStatus, ...]
    ends: bool


class FollowVolume(Message, tag=1743):
    """A command of a mirror's log: take a step that the source has taken."""

    inode: int
    step: VolumeStep
