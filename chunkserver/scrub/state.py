"""The progress and findings of the scrub on one disk: the file DIR/scrub.json.

    {"magic": "dfs scrub", "format": 1,
     "paused": BOOL,              paused by an operator
     "position": HANDLE,          the last verified replica of the present pass, -1 for none
     "current": PASS or null,     null between two passes
     "last": PASS or null,        the last completed one
     "damaged": {"HANDLE": "BITMAP in hex"}}   known damaged blocks, bit i is block i

PASS: {"began_ns": N, "ended_ns": N or 0, "replicas": N, "bytes": N, "found": N}, times in
nanoseconds since 1970. Handles are decimal. If the file cannot be used, a new pass begins.
"""

import json
from dataclasses import dataclass, field
from typing import Any

import msgspec

from dfs.messages.scrubbing import ScrubPass

MAGIC = "dfs scrub"
FORMAT = 1
BEFORE_ALL = -1


@dataclass(slots=True)
class ScrubState:
    """The content of the file."""

    paused: bool = False
    position: int = BEFORE_ALL
    current: ScrubPass | None = None
    last: ScrubPass | None = None
    damaged: dict[int, int] = field(default_factory=dict)

    def begin(self, now_ns: int) -> None:
        """Begin a pass."""
        self.position, self.current = BEFORE_ALL, ScrubPass(began_ns=now_ns)

    def verified(self, handle: int, size_bytes: int, found: int) -> None:
        """Note that the present pass has verified a replica."""
        done = self.current or ScrubPass()
        self.current = msgspec.structs.replace(
            done,
            replicas=done.replicas + 1,
            bytes=done.bytes + size_bytes,
            found=done.found + found,
        )
        self.position = handle

    def end(self, now_ns: int) -> ScrubPass:
        """End the present pass. Returns its figures."""
        ended = msgspec.structs.replace(self.current or ScrubPass(), ended_ns=now_ns)
        self.position, self.current, self.last = BEFORE_ALL, None, ended
        return ended


def encode(state: ScrubState) -> bytes:
    """The state as the content of the file."""
    content = {
        "magic": MAGIC,
        "format": FORMAT,
        "paused": state.paused,
        "position": state.position,
        "current": msgspec.structs.asdict(state.current) if state.current else None,
        "last": msgspec.structs.asdict(state.last) if state.last else None,
        "damaged": {str(handle): f"{blocks:x}" for handle, blocks in sorted(state.damaged.items())},
    }
    return json.dumps(content).encode() + b"\n"


def decode(content: bytes) -> ScrubState:
    """The state from the content of the file. Raises ValueError if it cannot be used."""
    try:
        found = json.loads(content)
        if (found["magic"], found["format"]) != (MAGIC, FORMAT):
            raise ValueError("another magic or format")
        return ScrubState(
            bool(found["paused"]),
            int(found["position"]),
            _pass(found["current"]),
            _pass(found["last"]),
            {int(handle): int(blocks, 16) for handle, blocks in found["damaged"].items()},
        )
    except (ValueError, OverflowError, KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"no scrub state, {type(error).__name__}: {error}") from None


def _pass(found: Any) -> ScrubPass | None:
    if found is None:
        return None
    return ScrubPass(**{name: int(found[name]) for name in ScrubPass.__struct_fields__})
