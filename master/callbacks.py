"""Declares the callbacks that one part of a leadership needs from another, and checks them.

Parts depend on each other in circles, so some callbacks are attached after construction. Each has a
default, with which its part works alone. In a leader that default would silently turn off a rule.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any, cast

DEPTH = 3  # the leadership, its parts, and theirs


class _Unconnected(partial[Any]):
    """A default that has not been replaced."""


def required[F](default: F) -> F:
    """Mark the default of a callback that has to be replaced while a leadership is created."""
    return cast(F, _Unconnected(cast(Any, default)))


def check_connected(leadership: object) -> None:
    """Raise RuntimeError if a required callback still has its default."""
    if missing := dict.fromkeys(_unconnected(leadership, DEPTH)):
        raise RuntimeError(f"the leader's parts are not connected: {', '.join(missing)}")


def _unconnected(part: object, depth: int) -> Iterator[str]:
    for name, value in getattr(part, "__dict__", {}).items():
        if isinstance(value, _Unconnected):
            yield f"{type(part).__name__}.{name}"
        elif depth > 1 and type(value).__module__.startswith("master."):
            yield from _unconnected(value, depth - 1)
