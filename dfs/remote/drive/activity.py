"""What the client has done, for people. Nothing is decided by it."""

from typing import Literal, NamedTuple

Action = Literal[
    "uploaded",
    "downloaded",
    "conflict",
    "moved here",
    "moved at the cluster",
    "removed here",
    "removed at the cluster",
    "trashed",
]


class Event(NamedTuple):
    """Paths are from the top. `to` is the new path of a move, or the name in the local trash."""

    action: Action
    path: bytes
    to: bytes = b""
