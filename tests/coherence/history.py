"""What programs did and saw on several mounts, and what happened to these mounts meanwhile.

This is the input of `tests.coherence.checker`. All times come from one clock, real or virtual. A
call's interval may be wider than the call, but never narrower. Whoever records a history keeps to
these rules:
- A record has one writer. Its versions are 1, 2, 3 and so on, and it begins with version 0.
- A file whose size is observed begins empty. It has either appends, or one program that resizes it.
- All bytes of such a file are nonzero. Appends have a tag as every byte, a tag belongs to one
  program, and two successive appends of a program have different tags.
- A name is a path within the scene's directory, which begins empty. Each call that makes a file or
  a directory gives it a new label. A file begins with `FILE_MODE`, and is filled at most once.
- A rename, link or chmod begins at a name that only ever has one file. A rename or link ends in the
  same directory or in one that stays. A rename never ends at another link of its file.
- A directory that is renamed never has entries.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import StrEnum

NEVER = math.inf
FILE_MODE = 0o666


class Act(StrEnum):
    """What a call did. The comments say what the fields of its `Call` mean."""

    WRITE = "write"  # gave the record `key` the version `value`
    READ = "read"  # of the record `key`: `value` is its first word's version, if that was whole
    COUNT = "count"  # raised the counter `key` to `value`; it began with the counter's lock held
    APPEND = "append"  # added `value` bytes with the tag `key` to file 0
    RESIZE = "resize"  # gave the file `key` the size `value`
    SIZE = "size"  # got bytes of the file `key` up to `least`, and its end or a zero at `most`
    RUN = "run"  # found `value` successive bytes with the tag `key` in the finished file 0
    SYNC = "sync"  # made the earlier changes of its program durable
    CREATE = "create"  # made `file` as `name` with O_EXCL, and got `inode`
    FILL = "fill"  # wrote the label of `file` into it
    MKDIR = "mkdir"  # made the directory `file` as `name`
    LINK = "link"  # gave `file` at `name` the further name `to`
    RENAME = "rename"  # moved `file` from `name` to `to`, which may have existed
    UNLINK = "unlink"  # removed `name`
    RMDIR = "rmdir"  # removed the directory `name`
    CHMOD = "chmod"  # gave `file` at `name` the `mode`
    LOOK = "look"  # found `inode` and `mode` at `name`; `file` is the label in it, or `Contents`
    LIST = "list"  # found `entries` in the directory `name`
    OTHER = "other"  # only its duration matters
    SHORT = "short"  # got only `value` bytes of the record `key`, which lies within the file
    ERROR = "error"  # failed, as `note` says
    STUCK = "stuck"  # did not return


NAME_CHANGES = (
    Act.CREATE,
    Act.FILL,
    Act.MKDIR,
    Act.LINK,
    Act.RENAME,
    Act.UNLINK,
    Act.RMDIR,
    Act.CHMOD,
)
CHANGES = (Act.WRITE, Act.COUNT, Act.APPEND, Act.RESIZE, *NAME_CHANGES)


class Contents(StrEnum):
    """What a look has found, if it has not read a label."""

    EMPTY = "(empty)"
    UNREAD = "(unread)"  # it has the size of a filled file
    DIRECTORY = "(directory)"


class Way(StrEnum):
    """How a call reached the data, as far as the contracts distinguish that."""

    CALL = "call"  # the kernel asks the mount whether its pages are valid
    PAGES = "pages"  # a mapping or sendfile: the kernel uses its pages without asking
    COPY = "copy"  # a write through the cache: the kernel shows its bytes before it tells the mount


@dataclass(frozen=True, slots=True)
class Call:
    act: Act
    mount: int
    program: str  # unique in its history
    began: float
    ended: float = NEVER  # a change that failed or never returned may still take effect
    key: int = 0
    value: int | None = None
    least: float = 0  # of a READ, the oldest and the newest version among its whole words
    most: float = NEVER
    way: Way = Way.CALL
    is_garbled: bool = False  # a READ had words of no version, as when they change meanwhile
    has_fetched: bool = False  # a READ asked the mount for data, and the kernel evicts no pages
    note: str = ""
    name: str = ""
    to: str = ""
    file: str = ""  # a label
    inode: int = 0
    mode: int = 0
    entries: Sequence[tuple[str, int]] = ()  # names within the directory, and their inodes
    refusal: str = ""  # ENOENT, EEXIST or ENOTEMPTY: a call on names returned so, without effect


@dataclass(frozen=True, slots=True)
class Stop:
    """A mount's process did not run, so it could not drop pages. A kill is also a loss."""

    mount: int
    began: float
    ended: float = NEVER


@dataclass
class History:
    calls: list[Call] = field(default_factory=list)
    stops: list[Stop] = field(default_factory=list)
    # By mount, the earliest time at which it may have been killed or have lost its session.
    losses: dict[int, float] = field(default_factory=dict)
    # By mount, a time at which it was dead for certain. None of its programs has written since.
    deaths: dict[int, float] = field(default_factory=dict)
    # Nothing but other calls has delayed a call: no faults, and no thread has lost its processor.
    is_undisturbed: bool = False
