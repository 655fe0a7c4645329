"""Reads the kernel's mount table.

It reads /proc/self/mountinfo and never accesses a mountpoint. An access would be a request to the
process that serves the mount, which may be dead, hang, or be this process.

Fields of a line: mount id, parent id, major:minor, root, mountpoint, options, optional fields up to
a lone `-`, file system type, source, more options. Blanks and backslashes are octal escapes.
"""

import re
from dataclasses import dataclass, field

_MOUNTINFO = "/proc/self/mountinfo"
_DEVICE, _ROOT, _MOUNTPOINT, _OPTIONS = 2, 3, 4, 5
_ESCAPE = re.compile(r"\\([0-7]{3})")


@dataclass(frozen=True, slots=True)
class Mounted:
    """One line of mountinfo."""

    device: str  # major:minor
    mountpoint: str
    kind: str  # file system type: ext4, fuse.dfs, ...
    source: str
    # Of the mount and of its file system.
    options: frozenset[str] = field(default_factory=frozenset)
    root: str = "/"  # the directory of its file system that it shows; another one in a bind mount


def mount_table() -> list[Mounted]:
    """Return all mounts, oldest first. The last entry of a mountpoint is the visible one."""
    with open(_MOUNTINFO, encoding="utf-8", errors="surrogateescape") as file:
        return parse(file.read())


def mounted_at(path: str) -> Mounted | None:
    """Return the visible mount at this absolute path, which must have no symlinks, or None."""
    found = [entry for entry in mount_table() if entry.mountpoint == path]
    return found[-1] if found else None


def source_of(cluster: str) -> str:
    """Return the source that the table shows for a mount of the cluster with that name."""
    return "dfs#" + re.sub(r"[^\w.:@+-]", "_", cluster, flags=re.ASCII)


def parse(text: str) -> list[Mounted]:
    """Parse the text of a mountinfo file. The mounts are in the order in which they were made."""
    return [_parse_line(line) for line in text.split("\n") if line]


def _parse_line(line: str) -> Mounted:
    before, _, after = line.partition(" - ")
    fields, kind_and_source = before.split(" "), after.split(" ")
    mountpoint, source = _unescaped(fields[_MOUNTPOINT]), _unescaped(kind_and_source[1])
    options = f"{fields[_OPTIONS]},{kind_and_source[2]}".split(",")
    about = kind_and_source[0], source, frozenset(options), _unescaped(fields[_ROOT])
    return Mounted(fields[_DEVICE], mountpoint, *about)


def _unescaped(text: str) -> str:
    return _ESCAPE.sub(lambda match: chr(int(match[1], 8)), text)
