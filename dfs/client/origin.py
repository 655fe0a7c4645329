"""For whom a gateway works just now, while the audit trail is on.

A gateway acts as root or as a share's maker, too. So the `Origin` of the running task is added to
its operations. It also collects the request's events, which `dfs.files.audit.events` sends.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field

from msgspec.structs import replace

from dfs.messages.audit import DEVICE_MARK, LINK_MARK, NOBODY
from dfs.net.rpc.codec import Message

NOTED_MAX = 10_000  # events of one request


@dataclass(slots=True)
class Origin:
    """A person and an address. `events` have action, inode, name and detail."""

    address: str
    notes_reads: bool
    uid: int = NOBODY
    events: dict[tuple[str, int, bytes, str], None] = field(default_factory=dict)
    versions: set[int] = field(default_factory=set)  # inodes whose read is noted by a name


_current: ContextVar[Origin | None] = ContextVar("origin", default=None)


@contextmanager
def working_for(origin: Origin | None) -> Iterator[None]:
    """A context in which that is the origin of this task, and of those that it starts."""
    token = _current.set(origin)
    try:
        yield
    finally:
        _current.reset(token)


def identify(uid: int) -> None:
    """Note who the person is."""
    if (origin := _current.get()) is not None:
        origin.uid = uid


def identify_link(share_id: str) -> None:
    """Note through which public link the person has come."""
    if (origin := _current.get()) is not None:
        address, mark, device = origin.address.partition(DEVICE_MARK)
        origin.address = address + LINK_MARK + share_id + mark + device


def identify_device(name: str) -> None:
    """Note the name of the person's token, which for a sync client is that of its device."""
    if (origin := _current.get()) is not None:
        origin.address += DEVICE_MARK + name


def current() -> Origin | None:
    return _current.get()


def note(action: str, inode: int = 0, name: bytes = b"", detail: str = "") -> None:
    """Have the trail record something that is no change of a file."""
    if (origin := _current.get()) is not None and len(origin.events) < NOTED_MAX:
        origin.events[action, inode, name, detail] = None


def note_read(inode: int, detail: str = "") -> None:
    origin = _current.get()
    if origin is not None and origin.notes_reads and inode not in origin.versions:
        note("read", inode, b"", detail)


def note_read_of_version(inode: int, directory: int, name: bytes) -> None:
    """An earlier version has no path, so its read is noted under the name that it had."""
    if (origin := _current.get()) is not None and origin.notes_reads:
        origin.versions.add(inode)
        note("read", directory, name, "an earlier version")


def stamped[M: Message](message: M) -> M:
    """Return a message whose `caller` has the origin."""
    if (origin := _current.get()) is None or (caller := getattr(message, "caller", None)) is None:
        return message
    return replace(message, caller=replace(caller, origin=(origin.uid, origin.address)))
