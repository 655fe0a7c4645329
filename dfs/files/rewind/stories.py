"""Replays the audit trail's records into the story of each file below a folder. Pure.

Records have only paths, so a story follows its file through renames, and those of its folders. For
each `Aspect` it knows since when only the *suspect* has changed it: the person or device whose work
is undone. Another's change ends that, and so is kept. The steps of a rewind are nobody's changes:
a story follows them, but stays as suspect as it was, since the rewind may have been undone.
"""

import codecs
import enum
import math
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple

from dfs.files.audit.records import Record
from dfs.rules.namespace.saves import NEW_NS


class Aspect(enum.Enum):
    PLACE = enum.auto()
    CONTENTS = enum.auto()
    PERMISSIONS = enum.auto()


class Spot(NamedTuple):
    parent: Story
    name: bytes


_CREATING = ("create", "mkdir", "symlink", "save", "restore")
_REMOVING = ("delete", "rmdir", "hide")
_ASPECTS = {
    **dict.fromkeys(("write", "truncate"), Aspect.CONTENTS),
    **dict.fromkeys(("chmod", "chown", "acl"), Aspect.PERMISSIONS),
}
ACTIONS = (*_CREATING, *_REMOVING, *_ASPECTS, "rename", "exchange", "link")


@dataclass(eq=False, slots=True)
class Story:
    """`spots` has each place with the time from which on the file was there; None: nowhere."""

    spots: list[tuple[int, Spot | None]]
    suspect_since: dict[Aspect, int] = field(default_factory=dict)
    home: Spot | None = None  # its place before the suspect's changes
    moved_ns: int = 0  # when it last got its place, other than by a rewind
    last_move: int = 0  # orders the moves of all stories, since those of one commit have one time
    written_ns: int = 0  # by others, last
    saved_ns: int = 0  # when a save last gave it another inode
    links: list[Story] = field(default_factory=list)  # one list for all that `link` has joined
    colleague_ns: int = 0  # when somebody else last changed its contents or permissions
    suspect_save_ns: int = 0  # when the suspect first saved a file over it, with its permissions
    maker: int | None = None  # the uid that has made it, while nobody else has changed it
    left_version: bool = False  # the suspect's first change has replaced or emptied the file
    rewound_ns: int = 0  # when a rewind first brought it back, or gave it other contents
    has_left_trash: bool = False  # a rewind has taken it, or a version of it, from there
    has_crossed: bool = False  # the suspect has moved it into the folder, or out of it

    @property
    def spot(self) -> Spot | None:
        return self.spots[-1][1]

    @property
    def is_rewound(self) -> bool:
        return self.rewound_ns > 0

    @property
    def target(self) -> Spot | None:
        return self.home if Aspect.PLACE in self.suspect_since else self.spot

    @property
    def last_spot(self) -> Spot | None:
        return next((spot for _, spot in reversed(self.spots) if spot is not None), None)

    def spot_at(self, time_ns: int) -> Spot | None:
        return next(spot for since_ns, spot in reversed(self.spots) if since_ns <= time_ns)

    def with_folders(self, spot_of: Callable[[Story], Spot | None]) -> Iterator[Story]:
        """Yield it, and the folders above it by those spots."""
        story: Story | None = self
        while story is not None:
            yield story
            spot = spot_of(story)
            story = None if spot is None else spot.parent

    def has_suspect_access_at(self, time_ns: int) -> bool:
        """Whether the suspect had changed its place or its permissions by then."""
        aspects = Aspect.PLACE, Aspect.PERMISSIONS
        return any(self.suspect_since.get(one, math.inf) <= time_ns for one in aspects)


def path_bytes(text: str) -> bytes:
    """The reverse of `dfs.files.audit.records.path_text`."""
    return codecs.decode(text.encode(), "unicode_escape").encode("latin-1")


def _join(older: Story, link: Story) -> None:
    link.maker = None  # renaming it over a file is no save
    older.links = link.links = older.links or [older]
    older.links.append(link)


class Stories:
    """`top` is the story of the folder with that path. `admit` is called for each new one."""

    def __init__(
        self, path: bytes, is_suspect: Callable[[Record], bool], admit: Callable[[], None]
    ) -> None:
        self._prefix, self._is_suspect, self._admit = path.rstrip(b"/") + b"/", is_suspect, admit
        self.top = Story([(0, None)])
        self.has_met_suspect = False
        self.all: list[Story] = []
        self._moves = count(1)
        self._at: dict[Spot, Story | None] = {}  # None: the name is known to be free
        # What a rewind may bring back to a spot, in the order in which it has gone.
        self._removed = defaultdict[Spot, dict[Story, None]](dict)

    def add(self, record: Record) -> None:
        self.has_met_suspect |= self._is_suspect(record) and not record.is_rewind
        spot, to = self._spot_of(record.path), self._spot_of(record.to)
        if record.action == "rename":
            self._rename(record, spot, to)
        elif record.action == "exchange" and spot is not None and to is not None:
            one, other = self._story_at(spot), self._story_at(to)
            self._move(record, one, to)
            self._move(record, other, spot)
        elif record.action == "link" and to is not None:
            self._arrive(record, to)
            if spot is not None and not record.is_rewind:
                _join(self._story_at(spot), self._story_at(to))
        elif record.action in _ASPECTS and path_bytes(record.path) + b"/" == self._prefix:
            self._change(record, self.top, _ASPECTS[record.action])
        elif spot is None or (record.action == "hide" and record.detail):  # the name stays
            return
        elif record.action in _REMOVING:
            self._move(record, self._story_at(spot), None)
        elif record.action in _CREATING:
            self._arrive(record, spot)
            self._story_at(spot).has_left_trash |= record.is_rewind and record.action == "restore"
        elif record.action in _ASPECTS:
            self._change_in_place(record, self._story_at(spot))

    def _spot_of(self, text: str) -> Spot | None:
        path = path_bytes(text)
        if not path.startswith(self._prefix) or path == self._prefix:
            return None
        *above, last = path.removeprefix(self._prefix).split(b"/")
        parent = self.top
        for name in above:
            parent = self._story_at(Spot(parent, name))
        return Spot(parent, last)

    def _story_at(self, spot: Spot) -> Story:
        story = self._at[spot] = self._at.get(spot) or self._new(spot)
        return story

    def _new(self, spot: Spot | None) -> Story:
        self._admit()
        self.all.append(Story([(0, spot)]))
        return self.all[-1]

    def _arrive(self, record: Record, spot: Spot) -> None:
        may_replace = record.action == "restore" and self._at.get(spot) is not None
        if may_replace or (record.action == "save" and record.detail):
            self._replace(record, self._story_at(spot))
        elif record.is_rewind and (story := self._take_removed(record, spot)) is not None:
            self._move(record, story, spot)
        else:
            self._create(record, spot)

    def _take_removed(self, record: Record, spot: Spot) -> Story | None:
        """The trail does not tell which of several it is, so its whole state is compared then."""
        waiting = [story for story in self._removed.pop(spot, ()) if story.spot is None]
        if not waiting:
            return None
        story, *others = waiting
        self._removed[spot] = dict.fromkeys(others)
        story.rewound_ns = story.rewound_ns or record.time_ns
        if others and story.suspect_since and not story.colleague_ns:
            since_ns = min(story.suspect_since.values())
            for aspect in (Aspect.CONTENTS, Aspect.PERMISSIONS):
                story.suspect_since.setdefault(aspect, since_ns)
        return story

    def _create(self, record: Record, spot: Spot) -> None:
        story = self._new(None)
        self._move(record, story, spot)
        story.maker = None if record.action == "mkdir" else record.uid
        if not story.suspect_since:
            story.written_ns = record.time_ns

    def _rename(self, record: Record, spot: Spot | None, to: Spot | None) -> None:
        story = self._new(None) if spot is None else self._story_at(spot)
        if to is not None and record.detail:  # it replaces a file
            is_fresh = story.maker == record.uid and story.spots[1][0] > record.time_ns - NEW_NS
            is_own = bool(story.suspect_since) == self._is_suspect(record)
            if is_fresh and is_own:  # a save by way of a temporary file
                self._move(record, story, None)
                self._replace(record, self._story_at(to))
                return
            self._move(record, self._story_at(to), None)
        self._move(record, story, to)
        if spot is None:
            story.written_ns = record.time_ns
        has_crossed = story.has_crossed or None in (spot, to)
        story.has_crossed = has_crossed and Aspect.PLACE in story.suspect_since

    def _replace(self, record: Record, story: Story) -> None:
        self._change(record, story, Aspect.CONTENTS)
        if not record.is_rewind:
            story.saved_ns = record.time_ns
            if story.links:
                story.links.remove(story)
                story.links = []
            if self._is_suspect(record):
                story.suspect_save_ns = story.suspect_save_ns or record.time_ns

    def _change_in_place(self, record: Record, story: Story) -> None:
        for one in story.links or [story]:
            if one is story or one.target is not None:
                self._change(record, one, _ASPECTS[record.action])

    def _move(self, record: Record, story: Story, to: Spot | None) -> None:
        if not record.is_rewind:
            if Aspect.PLACE not in story.suspect_since:
                story.home = story.spot
            self._change(record, story, Aspect.PLACE)
            story.moved_ns = record.time_ns
        if story.spot is not None and self._at[story.spot] is story:
            self._at[story.spot] = None
        story.spots.append((record.time_ns, to))
        story.last_move = next(self._moves)
        if to is not None:
            self._at[to] = story
            return
        # Undoing a rewind brings a file back to where the suspect had left it.
        suspects_spot = story.spot_at(story.moved_ns) if record.is_rewind else None
        for spot in filter(None, (story.target, suspects_spot)):
            self._removed[spot][story] = None

    def _change(self, record: Record, story: Story, aspect: Aspect) -> None:
        if record.is_rewind:
            if aspect is Aspect.CONTENTS:
                story.rewound_ns = story.rewound_ns or record.time_ns
            return
        if self._is_suspect(record):
            if aspect is Aspect.CONTENTS and aspect not in story.suspect_since:
                is_emptied = record.detail.partition(",")[0] == "size 0"
                story.left_version = is_emptied or record.action not in _ASPECTS
            story.suspect_since.setdefault(aspect, record.time_ns)
            return
        if story.target is None:  # a colleague has taken over what the suspect has made
            story.suspect_since.clear()
        story.suspect_since.pop(aspect, None)
        if aspect is Aspect.CONTENTS:
            story.written_ns = record.time_ns
        if aspect is not Aspect.PLACE:
            story.colleague_ns = record.time_ns
        if story.maker != record.uid:
            story.maker = None
