"""Formats the line of `dfs status` about encrypted disks. Each server reports its own."""

from collections.abc import Iterator, Sequence

from dfs.admin.chunkservers import Chunkserver
from dfs.client.masters.direct_queries import Answer
from dfs.errors import printable

PLACES_MAX = 3  # disks named of each kind


def encryption_line(answers: Sequence[Answer], servers: Sequence[Chunkserver]) -> str:
    """Return one word if all are alike.

    Otherwise name the disks that are not encrypted or unknown.
    """
    places = dict([*_of_masters(answers), *_of_servers(servers)])
    words = [word for word in ("no", "unknown", "yes") if word in places.values()]
    if len(words) < 2:
        return f"encrypted disks: {''.join(words) or 'unknown'}"
    parts = [
        "yes for the rest" if word == "yes" else f"{word} for {_named(places, word)}"
        for word in words
    ]
    return f"encrypted disks: {'; '.join(parts)}"


def _named(places: dict[str, str], word: str) -> str:
    names = [printable(name) for name, each in places.items() if each == word]
    more = len(names) - PLACES_MAX
    return ", ".join(names[:PLACES_MAX]) + (f" and {more} more" if more > 0 else "")


def _of_masters(answers: Sequence[Answer]) -> Iterator[tuple[str, str]]:
    for answer in answers:
        if answer.status is not None:
            name = f"master {answer.status.master}"
            yield from _places(name, name, answer.status.encrypted, answer.status.swap_encrypted)


def _of_servers(servers: Sequence[Chunkserver]) -> Iterator[tuple[str, str]]:
    for server in servers:
        for disk in server.status.disks:
            name = f"chunkserver {server.id}"
            path = f"{name} at {disk.path}"
            yield from _places(name, path, disk.encrypted, disk.swap_encrypted)


def _places(machine: str, disk: str, encrypted: str, swap: str) -> Iterator[tuple[str, str]]:
    """Yield the disk, and the machine's swap space if it has any."""
    yield disk, encrypted or "unknown"
    if swap not in ("", "none"):
        yield f"swap of {machine}", swap
