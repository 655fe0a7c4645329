"""Decides what a user gets of the past: only what was open then, and is open now.

`Line` judges what has become of a file, for snapshots, the trash and versions alike. `sight` hides
what was lost while a directory was closed (`master.state.trash.openings`), and what a mark of
`dfs.rules.namespace.private_history` covers. A snapshot needs none: it has the old directories.
"""

import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import dropwhile
from typing import NamedTuple

from dfs.errors import Code, Failure
from dfs.layout import ROOT_INODE
from dfs.messages.common import Credentials
from dfs.messages.trash import How
from dfs.rules.namespace import private_history
from dfs.rules.namespace.permissions import EXECUTE, READ, Owned, may, owns, still_allows
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Inode, decode_entry, key, key_number
from dfs.rules.namespace.tables import DENTRIES, Readable
from master.state.files import name_index
from master.state.snapshots import past
from master.state.trash import Found, Lost, fates, heirs, openings, records
from master.state.trash.fates import Fate, Left, Vacancy
from master.state.trash.openings import Barrier

NAMES_MAX = 16  # of one file
LINKS_MAX = 256  # of one file, that are tried for a way to it


class Sight(NamedTuple):
    """What one user may see of the records of one directory or file."""

    uid: int = 0
    closed_until_ns: int = 0

    def includes(self, lost: Lost) -> bool:
        return lost.lost_ns >= self.closed_until_ns or lost.uid == self.uid


class Earlier(NamedTuple):
    """A file or directory that had a name in `holder` at the time `since_ns`.

    With the empty name it has the lost contents of the file `holder`.
    """

    inode: int
    mode: int
    uid: int
    holder: int
    name: bytes
    since_ns: int


class Asker(NamedTuple):
    """One user, or all users of a credential. `may` does not keep out owners."""

    has_uid: Callable[[int], bool]
    may: Callable[[Owned, int], bool]

    @staticmethod
    def of(caller: Credentials) -> Asker:
        return Asker(
            lambda uid: uid == caller.uid, lambda later, want: still_allows(later, caller, want)
        )


class _Step(NamedTuple):
    """An inode to judge. `is_reached`: the way to it needs no check, or has one of its own."""

    inode: int
    want: int
    is_reached: bool = False


def sight(tables: Readable, caller: Credentials, *holders: int, above_ns: int = 0) -> Sight:
    """For a file, also pass its directory if that is known: the index of names may be off.

    `above_ns` is the time that shard 0 has found for the directories above the volume.
    """
    if caller.uid == 0:
        return Sight()
    times = [above_ns]
    for directory in (one for holder in holders for one in directories_of(tables, holder)):
        for above in openings.upwards(tables, directory):
            if above.uid == caller.uid:
                continue
            if above.xattr_names_bytes:
                times.append(private_history.until_ns(tables, above.number))
            barriers, lists = openings.barriers(tables, above.number), above.number == directory
            times += (one.until_ns + 1 for one in barriers if not one.admits(caller, lists=lists))
    return Sight(caller.uid, max(times))


class NamesMissing(Failure):
    """A file has a name that only the index of names can find."""


@contextmanager
def wanting_names(want_names: Callable[[], None]) -> Iterator[None]:
    """Have the index made if a check lacks it. The client repeats its request."""
    try:
        yield
    except NamesMissing:
        want_names()
        raise


class Line:
    """All that has become of an earlier inode (`master.state.trash.heirs`), for one caller.

    The caller has come through `top` and the directories above the earlier name, so these are not
    judged again. `seen` has the change times of the present inodes on which the answers rest.
    """

    def __init__(
        self, tables: Readable, asker: Asker, earlier: Earlier, top: int = ROOT_INODE
    ) -> None:
        self._tables, self._asker, self._earlier = tables, asker, earlier
        places = directories_of(tables, earlier.holder)
        above = [one for at in places for one in openings.upwards(tables, at)]
        self._passed = {top, *(one.number for one in above)}
        self._removed_above = [one.number for one in above if not one.nlink]
        self.seen: dict[int, int] = {}

    def is_open(self, want: int) -> bool:
        """Whether the caller owns the file, or has the permission for the inode and all its heirs.

        A directory's answer also serves the files of others in it. So owning it is enough only if
        it cannot be followed, and then those that have left with it are untraced themselves.
        """
        earlier = self._earlier
        own = last_permissions(self._tables, earlier.inode)
        if self._asker.has_uid((own or earlier).uid) and (
            not stat.S_ISDIR(earlier.mode)
            or self._is_untraced(earlier.inode, fates.find(self._tables, earlier.inode))
        ):
            return True
        if own and not self._asker.may(own, want):
            return False
        due, done = [*self._first_steps(want), *self._steps_above()], set[_Step]()
        while due:
            if (step := due.pop()) not in done:
                done.add(step)
                if not self._admits(step, due):
                    return False
        return True

    def _first_steps(self, want: int) -> Iterator[_Step]:
        """Yield the inode, and the later holders of its name unless its fate has all of them."""
        tables, earlier = self._tables, self._earlier
        first = earlier.inode if earlier.name else earlier.holder
        fate, is_named = fates.find(tables, first), past.is_named(tables, first)
        if earlier.name:
            places = [(earlier.holder, earlier.name)]
        else:  # the caller has come to the file itself
            places = [] if is_named else list(records.lost_names(tables, first, NAMES_MAX))
        losses = (lost for place in places for _, lost in records.of_name(tables, *place))
        left = [heirs.left_by(lost) for lost in losses if lost.inode == first]
        has_passed_on = not fate and bool(left) and left[-1] != Left.REMOVED
        yield _Step(first, want, is_reached=has_passed_on or not earlier.name)
        if is_named and not left:
            return
        # One that was moved and then removed may have been saved by hand under its old name.
        if fate is None or (fate.moved_to and fate.left == Left.REMOVED):
            for holder, name in (one for one in places if one[1]):
                self._look_at(holder)
                named = earlier._replace(inode=first, holder=holder, name=name)
                for later in (find_inode(tables, one) for one in _successors(tables, named)):
                    if later and stat.S_ISDIR(later.mode) == stat.S_ISDIR(earlier.mode):
                        is_there = has_name(tables, later.number, holder, name)
                        yield _Step(later.number, want, is_reached=is_there)

    def _steps_above(self) -> Iterator[_Step]:
        """Yield the removed directories above the earlier name that go on elsewhere."""
        for directory in self._removed_above:
            fate = fates.find(self._tables, directory)
            if fate and (fate.heirs or fate.later or fate.left == Left.UNTRACED):
                yield _Step(directory, EXECUTE)

    def _admits(self, step: _Step, due: list[_Step]) -> bool:
        """Judge one inode, and add those that follow it to `due`."""
        inode, fate = self._look_at(step.inode), fates.find(self._tables, step.inode)
        barriers: list[Inode | Barrier] = list(fate.later if fate else ())
        if (last := inode or (fate and fate.own)) and not (fate and fate.left == Left.REPLACED):
            barriers.append(last)
        if not all(self._asker.may(one, step.want) for one in barriers):
            return False
        due += (_Step(heir, step.want) for heir in (fate.heirs if fate else ()))
        for vacancy in fate.vacancies if fate else ():
            due += self._steps_at(vacancy, step.want)
        if inode is None or not inode.nlink:
            return not self._is_untraced(step.inode, fate)
        # If a save has passed it over, its other names are only backups.
        is_backup = fate is not None and fate.left in (Left.REPLACED, Left.DELETED)
        if step.is_reached:
            return self._asker.may(inode, step.want)
        return (is_backup and not inode.parent) or self._reaches(inode, fate)

    def _is_untraced(self, number: int, fate: Fate | None) -> bool:
        inode = find_inode(self._tables, number)
        return fate is not None and fate.left == Left.UNTRACED and not (inode and inode.nlink)

    def _steps_at(self, vacancy: Vacancy, want: int) -> Iterator[_Step]:
        """Yield the present holder of a name, and the directory, which may be gone too."""
        directory, entry = key_number(vacancy.at), self._tables.get(DENTRIES, vacancy.at)
        self._look_at(directory)
        heir = find_inode(self._tables, decode_entry(entry)[0]) if entry else None
        if heir and stat.S_ISDIR(heir.mode) == vacancy.is_directory:
            yield _Step(heir.number, want, is_reached=True)
        elif vacancy.is_spare:
            return
        if directory not in self._passed:
            yield _Step(directory, EXECUTE)

    def _reaches(self, inode: Inode, fate: Fate | None) -> bool:
        """Whether the caller gets to one of the names of an inode."""
        if inode.parent:
            return inode.number in self._passed or self._can_search(inode.parent)
        if has_name(self._tables, inode.number, self._earlier.holder, self._earlier.name):
            return True
        if fate and fate.left == Left.MOVED and inode.nlink == 1:
            return self._can_search(fate.moved_to)
        if not name_index.is_whole(self._tables):
            raise NamesMissing(Code.OVERLOADED, "the index of names is being made")
        names = name_index.names_of(self._tables, inode.number, LINKS_MAX)
        return any(self._can_search(directory) for directory, _ in names)

    def _can_search(self, directory: int) -> bool:
        for above in openings.upwards(self._tables, directory):
            if above.number in self._passed:
                break
            self.seen[above.number] = above.ctime_ns
            if not self._asker.may(above, EXECUTE):
                return False
        return True

    def _look_at(self, number: int) -> Inode | None:
        if (inode := find_inode(self._tables, number)) and inode.nlink:
            self.seen[number] = inode.ctime_ns
        return inode


def last_permissions(tables: Readable, inode: int) -> Inode | Barrier | None:
    """None for a freed inode without a fate. It ended with those that its past has."""
    if found := find_inode(tables, inode):
        return found
    fate = fates.find(tables, inode)
    return fate.own if fate else None


def has_name(tables: Readable, inode: int, directory: int, name: bytes) -> bool:
    entry = tables.get(DENTRIES, key(directory) + name)
    return entry is not None and decode_entry(entry)[0] == inode


def has_been_closed(
    tables: Readable, caller: Credentials, holder: int, name: bytes, found: Found
) -> bool:
    """Whether a lost file would show the caller what its last permissions keep from them."""
    _, lost = found
    version = find_inode(tables, lost.inode)
    if version is None or owns(version, caller) or not may(version, caller, READ):
        return False  # its own permissions decide
    if stat.S_ISDIR(version.mode):
        return False  # each of its files is judged
    earlier = Earlier(version.number, version.mode, version.uid, holder, name, lost.lost_ns)
    return not Line(tables, Asker.of(caller), earlier).is_open(READ)


def _successors(tables: Readable, earlier: Earlier) -> Iterator[int]:
    """Yield the heirs of an inode without a fate: those that have had its name since.

    Some editors remove the old file first. So only a certain deletion ends the line.
    """

    def is_before(lost: Lost) -> bool:
        return lost.inode != earlier.inode and lost.lost_ns <= earlier.since_ns

    losses = (lost for _, lost in records.of_name(tables, earlier.holder, earlier.name))
    for lost in dropwhile(is_before, losses):
        if lost.has_moved_on and lost.inode == earlier.inode:
            return
        if lost.how == How.REMOVED:
            yield lost.inode
            if lost.is_deleted:
                return
    if entry := tables.get(DENTRIES, key(earlier.holder) + earlier.name):
        yield decode_entry(entry)[0]


def directories_of(tables: Readable, holder: int) -> list[int]:
    """Return a directory itself, or those in which a file has or had a name."""
    inode = find_inode(tables, holder)
    if inode is None:
        return []
    if inode.parent:
        return [holder]
    names = name_index.names_of(tables, holder, NAMES_MAX)
    names += records.lost_names(tables, holder, NAMES_MAX)
    return [directory for directory, _ in names]
