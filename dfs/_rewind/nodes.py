"""The plan of a rewind: a `Node` for each name that may change, and for the folders above. Pure.

The nodes form two trees with the same tops: one by their present places, one by their targets.
"""

from __future__ import annotations

import enum
import stat
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from dfs.messages._rewind import TrashedFile
from dfs.messages.common import Attributes
from dfs.namespace.snapshot_inodes import present_of


class Reason(enum.StrEnum):
    """Why something is left as it is."""

    FORBIDDEN = "you may not change it"
    NOT_OWNER = "only its owner or root can restore its permissions"
    MANAGED = "a team's or bucket's settings decide its permissions"
    LOCKED = "it is locked or immutable"
    VOLUME = "a rewind does not create, remove or move the volumes of shards"
    NO_SNAPSHOT = "this volume is not in that snapshot; rewind it by itself"
    NOT_KEPT = "its earlier state is not kept"
    MOVED_OUT = "it was moved across the folder's border; rewind a folder above"
    FROM_CLOSED = "it may have come from a folder that is closed to you"
    HARD_LINKS = "others may have written it through a hard link; rewind all changes instead"
    NAME_TAKEN = "a file that stays has its earlier name"
    NO_FOLDER = "its earlier folder does not come back"
    DATABASE = "another file of this database stays"
    KEY_FILE = "it has the present passphrase of an encrypted folder"


class Place(NamedTuple):
    """A name in a folder. A top has no parent, and its path from the rewound folder as its name."""

    parent: Node | None
    name: bytes


@dataclass(eq=False, slots=True)
class Node:
    """A name is removed if it has no `target`, and comes back if it has no `place`."""

    place: Place | None
    target: Place | None
    present: Attributes | None = None  # the inode at its place, or else that of `trashed`
    frozen: Attributes | None = None  # its state in a snapshot
    trashed: TrashedFile | None = None  # comes back; over the present file, if that has a place
    # What has to become as in `frozen`:
    contents: bool = False
    permissions: bool = False
    attributes: bool = False  # its mtime, extended attributes and identity
    has_identity: bool = False
    link_of: Node | None = None  # it shall be a hard link of that one
    in_place: bool = False  # its inode has to stay
    problem: str = ""
    missed: Place | None = None  # its target, before it was left

    @property
    def known(self) -> Attributes:
        found = self.present or self.frozen
        assert found is not None, "a node that changes is a file of some time"
        return found

    @property
    def is_folder(self) -> bool:
        return stat.S_ISDIR(self.known.mode)

    @property
    def moves(self) -> bool:
        """Whether it comes, goes or is renamed."""
        return self.place != self.target

    @property
    def changes(self) -> bool:
        is_restored = self.contents or self.permissions or self.attributes
        return self.moves or is_restored or self.trashed is not None

    @property
    def loses_contents(self) -> bool:
        """Whether the file at its place is removed, or gets other contents."""
        return self.contents or self.trashed is not None or (self.moves and self.target is None)

    def leave(self, problem: str = "") -> None:
        """Take it out of the plan. Without a `problem` nobody is told."""
        self.problem = problem
        self.trashed = None
        self.contents = self.permissions = self.attributes = False
        self.missed, self.target = self.missed or self.target, self.place

    def places(self, *, target: bool) -> Iterator[Place]:
        """Yield its place and those of the folders above, now or in the end."""
        node: Node | None = self
        while node is not None and (place := node._end() if target else node.place):
            yield place
            node = place.parent

    def _end(self) -> Place | None:
        """What does not come back still has a path for messages."""
        return self.target or self.missed

    def path(self, *, target: bool) -> bytes:
        names = [place.name for place in self.places(target=target)]
        return b"/".join(filter(None, reversed(names)))

    def depth(self, *, target: bool) -> int:
        return sum(1 for _ in self.places(target=target))


def permissions_differ(frozen: Attributes, present: Attributes, *, with_owner: bool) -> bool:
    """A snapshot hides a file's set-id bits in `rdev`. Their loss is not undone, their gain is."""
    if with_owner and (frozen.uid, frozen.gid) != (present.uid, present.gid):
        return True
    return (restored_mode(frozen, present), frozen.acl) != (present.mode, present.acl)


def would_expose(frozen: Attributes, present: Attributes) -> bool:
    """Whether another user has put a file in its place that must not get its contents (R5)."""
    if frozen.uid == present.uid or present_of(frozen.inode) == present.inode:
        return False
    is_alike = (frozen.mode, frozen.gid, frozen.acl) == (present.mode, present.gid, present.acl)
    return not (frozen.mode & stat.S_IROTH or (is_alike and frozen.mode & stat.S_IRGRP))


def restored_mode(frozen: Attributes, present: Attributes) -> int:
    return frozen.mode | (frozen.rdev & present.mode if stat.S_ISREG(frozen.mode) else 0)
