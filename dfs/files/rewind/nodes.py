"""The plan of a rewind: a `Node` for each name that may change, and for the folders above. Pure.

The nodes form two trees with the same tops: one by their present places, one by their targets.
"""

import enum
import stat
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from dfs.files.rewind.readers import Gates, behind
from dfs.messages.common import Attributes
from dfs.messages.rewind import TrashedFile
from dfs.rules.namespace.snapshot_inodes import present_of

SERVER_PID = b"postmaster.pid"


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
    HARD_LINKS = "others may have changed it through a hard link; rewind all changes instead"
    NAME_TAKEN = "a file that stays has its earlier name"
    NO_FOLDER = "its earlier folder does not come back"
    DATABASE = "another file of this database stays"
    KEY_FILE = "it has the present passphrase of an encrypted folder"
    ENCRYPTED = "a credential cannot give it its encrypted storage class; ask an operator"
    WOULD_OPEN = (
        "more people could read it than back then; narrow the permissions of it and of the folders "
        "above, or have their owner rewind these"
    )
    STAYS_CLOSED = "more people could read what others have put in it; check that, then run `chmod`"
    STAYS_HERE = "more people could read what others have put in it; check that, then move it back"
    UPLOAD = "it has an unfinished upload of S3; abort or complete that, then repeat the rewind"
    NOT_EMPTY = "something in it stays"
    UNGUARDED = "a folder above it could not be restored"
    STUCK_LINK = "one of its hard links could not be removed or moved"
    LEFT_TRASH = "the trash has lost it during the rewind; repeat the rewind"
    MEANWHILE = "it or its folder was changed during the rewind; repeat the rewind to undo that"


class Remainder(enum.StrEnum):
    """In which respect a file stays unlike its snapshot, although the rest of it is rewound."""

    OWNER = "only root can restore its owner"
    HANDED_OVER = "it stays with the person who has got it from a leaver"
    MTIME = "only its owner can restore its time of modification"
    DESCRIPTION = "only its owner can restore its tags and metadata of S3, and not by a credential"
    CLASS = "its storage class stays; `dfs class set` changes it"
    FLAGS = "its flags differ; `chattr` changes them"
    SET_ID = "it lacks its set-id bit, since an old program may be unsafe; if it is safe, run"
    CAPABILITY = "it lacks its capabilities, since an old program may be unsafe; see `setcap`"
    OUTDATED = "a colleague's later contents are not kept, so it gets those of a snapshot"
    SEPARATED = "it becomes a copy: its other hard links stay as they are"


# These usually hold for a whole tree, so only its top is named.
INHERITED = Remainder.HANDED_OVER, Remainder.CLASS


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
    has_other_links: bool = False  # in the snapshot; the plan does not link these to it
    in_place: bool = False  # its inode has to stay
    system_xattrs: tuple[bytes, ...] = ()  # part of `attributes`: those that only root can set
    problem: str = ""
    remains: tuple[str, ...] = ()  # the differences that no rewind by this user undoes
    missed: Place | None = None  # its target, before it was left
    loses_since_ns: int = 0  # with `--by`: what others have written since then goes, too
    # For `exposure`:
    folders_then: Gates | None = None  # of the folders above it in the snapshot, if they are known
    kept_behind: Gates | None = None  # if it has a colleague's later work: those that it has now
    outer_folders: Gates = ()  # of a top: those above it now
    junction: Node | None = None  # of the top of a volume in another shard
    guards: bool = False  # its permissions may be all that keeps others from old contents
    must_move: bool = False  # its place is open to people whom its target keeps out
    is_restored_first: bool = False  # it gets its contents before any name is moved
    is_copied_back: bool = False  # it is not renamed, but removed and then copied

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
    def returns(self) -> bool:
        """Whether its name gets contents that it lacks now."""
        return self.contents or self.trashed is not None or (self.moves and self.place is None)

    @property
    def crosses(self) -> bool:
        """Whether it moves into another folder."""
        return bool(self.place and self.target and self.place.parent is not self.target.parent)

    @property
    def loses_contents(self) -> bool:
        """Whether the file at its place is removed, or gets other contents."""
        return self.contents or self.trashed is not None or (self.moves and self.target is None)

    @property
    def is_separated(self) -> bool:
        """Whether it becomes a copy of a file whose other hard links stay."""
        is_copied = self.present is None or (self.contents and not self.in_place)
        return self.has_other_links and self.target is not None and is_copied

    def leave(self, problem: str = "") -> None:
        """Take it out of the plan. Without a `problem` nobody is told."""
        self.problem = problem
        self.trashed = None
        self.contents = self.permissions = self.attributes = False
        self.missed, self.target = self.missed or self.target, self.place

    def copy_instead(self) -> None:
        """Have it copied from the snapshot. It must have no place."""
        self.present = self.trashed = None
        self.contents = self.attributes = self.permissions = False

    def folder(self, *, target: bool) -> Node | None:
        """Return the folder that has it, now or in the end, also across shards."""
        node = self.junction or self
        place = node._end() if target else node.place
        return None if place is None else place.parent

    def with_folders(self, *, target: bool) -> Iterator[Node]:
        """Yield it, and the folders above it."""
        node: Node | None = self
        while node is not None:
            yield node
            node = node.folder(target=target)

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


def gates_of(nodes: Sequence[Node]) -> Gates:
    """Return the present gates of a node and of the folders above it, as far as they are known."""
    known = (node.known for node in nodes if node.present or node.frozen)
    return behind(nodes[-1].outer_folders, *known)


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
