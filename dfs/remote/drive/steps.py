"""The steps that the planner asks for. Each says what it expects, and does nothing otherwise.

A step's `side` is the one that it changes.
"""

from msgspec import Struct

from dfs.remote.drive.nodes import LOCAL, REMOTE, Local, Pair, Place, Remote, Spot, Synced
from dfs.remote.sync_protocol.messages import Permissions


class At(Struct, frozen=True):
    """A name in two folders, which have these `keys`. `pair` is 0 if they are no pair."""

    pair: int
    keys: tuple[int, int]
    name: bytes

    @property
    def spot(self) -> Spot:
        return Spot((self.pair, self.name))

    @property
    def local(self) -> Place:
        return Place((self.keys[LOCAL], self.name))

    @property
    def remote(self) -> Place:
        return Place((self.keys[REMOTE], self.name))

    def on(self, side: int) -> Place:
        return Place((self.keys[side], self.name))


class Step(Struct, frozen=True):
    at: At


class Wait(Step, frozen=True):
    """Nothing can be done yet. Without a `reason` it will not take long, or is reported elsewhere.

    `removes`: the side on which the file will probably be removed.
    """

    reason: str = ""
    removes: int | None = None


# -- only the database changes


class Agree(Step, frozen=True):
    """Record a file as synced, or forget it. With `moved_to` it is recorded there instead."""

    synced: Synced | None
    moved_to: At | None = None


class Inherit(Step, frozen=True):
    """The file shall get these permissions when it is uploaded."""

    permissions: Permissions


class SetPair(Step, frozen=True):
    """Record a folder as synced, or forget it. The key 0 stands for a new one."""

    key: int
    pair: Pair | None


# -- files


class Compare(Step, frozen=True):
    """Get the sum of the remote file."""

    remote: Remote


class Upload(Step, frozen=True):
    local: Local
    replaces: Remote | None
    synced: Synced | None


class Download(Step, frozen=True):
    """With `is_conflict` the replaced file becomes a conflict copy, whatever it has by then."""

    remote: Remote
    replaces: Local | None
    is_conflict: bool = False


class Merge(Step, frozen=True):
    """Both sides have changed a text. If it cannot be merged, both are kept."""

    local: Local
    remote: Remote
    synced: Synced


class Touch(Step, frozen=True):
    """Set the time and the executable bit, as far as they are not None."""

    side: int
    local: Local
    remote: Remote
    synced: Synced
    mtime_ns: int | None
    is_executable: bool | None


class MoveFile(Step, frozen=True):
    """Rename the file with that inode. It was `synced` at `home`."""

    side: int
    inode: int
    to: At
    home: Spot
    synced: Synced


class RemoveFile(Step, frozen=True):
    """`is_eviction`: the cluster still has it, but it is excluded here."""

    side: int
    synced: Synced
    is_eviction: bool = False


class KeepBoth(Step, frozen=True):
    """Give the local file or folder the name of a conflict copy."""

    local: Local
    permissions: Permissions | None


# -- folders


class MakeFolder(Step, frozen=True):
    """Make what the other side has. `key` is the pair that it is missing from, or 0."""

    side: int
    other: int
    key: int = 0


class MoveFolder(Step, frozen=True):
    side: int
    key: int
    to: At


class RemoveFolder(Step, frozen=True):
    """The folder is empty. Or it has only what desktops leave; then only `litter` is removed."""

    side: int
    key: int
    is_eviction: bool = False
    litter: bytes = b""


class RenewFolder(Step, frozen=True):
    """Another local folder has taken the name. End the old one's shares, then record `pair`."""

    side: int
    key: int
    pair: Pair


def undone(step: Step) -> Step:
    """For a removal return the step after which the other side's copy returns; else that step."""
    if isinstance(step, RemoveFile):
        return Agree(step.at, None)
    if isinstance(step, RenewFolder):
        return SetPair(step.at, step.key, step.pair)
    return SetPair(step.at, step.key, None) if isinstance(step, RemoveFolder) else step
