"""Which inodes a credential reaches, and what it may do with them.

An inode outside of the volume does not exist for it. If it cannot act as root, it must also be
able to search a path to the inode, or a guessed number would bypass a closed directory. That path
may begin at any inode that it owns.

The index of names gives the directories of a file. It has neither snapshots nor unlinked files, so
the leader remembers which files it has shown to a credential. For a snapshot it also remembers the
names, since whoever has such a name now may have closed the past (`master.history.private`).
"""

import errno
import stat
from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice
from typing import NamedTuple

import trio

from dfs.caches.lru import LruCache
from dfs.errors import Code, Failure
from dfs.messages.common import Credentials
from dfs.messages.credentials import Credential
from dfs.rules.namespace import rights
from dfs.rules.namespace.permissions import EXECUTE, READ
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Inode, decode_entry, key, range_of
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.snapshot_inodes import (
    SNAPSHOTS,
    is_history,
    is_link,
    is_listing,
    present_of,
    slot_of,
)
from dfs.rules.namespace.tables import DENTRIES, INODES, Readable
from master.history.private import Asker, Earlier, Line, has_name, last_permissions
from master.state import snapshots, trash
from master.state.files import name_index
from master.state.snapshots.past import AsOf
from master.state.snapshots.scans import Scans
from master.state.snapshots.view import Subtree, View
from master.state.trash import fates
from master.state.volumes import credentials, reservations, volume_borders, volume_rows

CHECKED_AT_ONCE = 1024
NAMES_TRIED = 64  # of a file with many links
HOLDERS_FOLLOWED = 2  # from earlier contents to their file, which may be such contents itself
SHOWN_MAX = 100_000  # files that are remembered for one credential
PLACES_MAX = 8  # names that are remembered for one file of a snapshot
SEARCHED_MAX = 4096  # names among which that of a snapshot's directory is looked for


class Place(NamedTuple):
    """A name in a directory of a snapshot."""

    directory: int
    name: bytes


class _Shown(NamedTuple):
    version: int
    places: tuple[Place, ...] = ()


def may_write(tables: Readable, credential: Credential, number: int) -> bool:
    """Whether the credential may change the data of an inode that it reaches."""
    inode = find_inode(tables, number)
    if inode is None or not volume_rows.covers(tables, credential.volume, inode.quota):
        return False
    return rights.may_write(credential, inode)


async def selected(is_wanted: Callable[[int], bool], inodes: Sequence[int]) -> tuple[int, ...]:
    """Filter inodes. The leader serves others meanwhile if they are many."""
    found: list[int] = []
    for first in range(0, len(inodes), CHECKED_AT_ONCE):
        if first:
            await trio.lowlevel.checkpoint()
        found += filter(is_wanted, inodes[first : first + CHECKED_AT_ONCE])
    return tuple(found)


class Scope:
    """One credential's part of the namespace. `want_names` has the index of names built.

    `owner_of` returns the session with the exclusive lease on an inode.
    """

    def __init__(
        self,
        tables: Readable,
        credential: Credential,
        want_names: Callable[[], None],
        owner_of: Callable[[int], int] = lambda _: 0,
    ) -> None:
        self._owner_of = owner_of
        self.tables = tables
        self.credential = credential
        self.volume = credential.volume
        self.limits_users = rights.limits_users(credential)
        self._shown = LruCache[int, _Shown](most_entries=SHOWN_MAX)  # by inode
        self._asker = Asker(self._can_act_as, partial(rights.permits, credential))
        if self.limits_users:
            want_names()

    def subtree(self) -> Subtree:
        volume = volume_rows.find(self.tables, self.volume)
        if volume is None:
            raise refusal(errno.ENOENT, f"the volume of the credential {self.credential.name!r}")
        return Subtree(self.volume, volume.after_snapshot)

    def view(self, inode: int, scans: Scans | None = None) -> Readable:
        """Return tables that have the inode, with the volume as the root of snapshots."""
        if not is_history(inode):
            return self.tables
        return View(self.tables, scans=scans, subtree=self.subtree())

    def contains(self, inode: int) -> bool:
        return self.volume > 0 and volume_borders.contains(self.tables, self.volume, inode)

    def is_uncommitted(self, session: int, inode: int) -> bool:
        """Whether the session may have created an inode of that number, which is not here yet."""
        ranges = reservations.inode_ranges(self.tables, session)
        is_reserved = reservations.after_use(ranges, inode) is not None
        return is_reserved and self.tables.get(INODES, key(inode)) is None

    def require(self, number: int) -> Inode:
        """Return an inode that the credential reaches. Raises ENOENT, EACCES and OVERLOADED."""
        inode = self._find(number)
        if inode is None:
            raise refusal(errno.ENOENT, f"inode {number}")
        if self.limits_users and not self._has_path(inode):
            raise refusal(errno.EACCES, f"inode {number}")
        return inode

    def _find(self, number: int) -> Inode | None:
        if is_history(number):
            return find_inode(self.view(number), number) if self.contains(number) else None
        inode = find_inode(self.tables, number)
        is_tagged = inode is not None and inode.quota == self.volume > 0
        return inode if is_tagged or self.contains(number) else None

    def require_data(self, number: int) -> Inode:
        """Like `require`, for a file that the credential may open."""
        inode = self.require(number)
        if not self.may_read(inode):
            raise refusal(errno.EACCES, f"inode {number}")
        return inode

    def may_read(self, inode: Inode) -> bool:
        """In a snapshot this also takes the permission of the present, like `permits`."""
        may = all(rights.may_read_data(self.credential, one) for one in self._states(inode))
        return may and any(self._may_follow(inode, want) for want in (READ, EXECUTE))

    def permits(self, inode: Inode, want: int) -> bool:
        may = all(rights.permits(self.credential, one, want) for one in self._states(inode))
        return may and self._may_follow(inode, want)

    def _may_follow(self, inode: Inode, want: int) -> bool:
        """Whether what has become of an inode of a snapshot is open to the credential.

        Clients check that, too (`dfs.client.past`), but a modified one would not.
        """
        number, tables = inode.number, self.tables
        if not (self.limits_users and is_history(number)) or is_link(number) or is_listing(number):
            return True
        present = present_of(number)
        if (now := find_inode(tables, present)) and now.nlink and self._is_judged_alone(inode):
            return self._has_path(now)
        if stat.S_ISDIR(inode.mode):  # callers check the way to it
            places = self._places(inode) or self._search_place(inode)
            return any(self._is_open_at(one, inode, want) for one in places)
        if rights.can_be_owner(self.credential, last_permissions(tables, present) or inode):
            return True
        view = self.view(number)
        reached = (one for one in self._places(inode) if self._can_search(view, one.directory))
        return any(self._is_open_at(one, inode, want) for one in reached)

    def _is_judged_alone(self, inode: Inode) -> bool:
        """Whether nothing has taken the place of a snapshot's inode that still has some name."""
        if stat.S_ISDIR(inode.mode):
            return True
        tables, present = self.tables, present_of(inode.number)
        if places := self._places(inode):
            return any(has_name(tables, present, present_of(at), name) for at, name in places)
        return fates.find(tables, present) is None

    def _is_open_at(self, place: Place, inode: Inode, want: int) -> bool:
        present, holder = present_of(inode.number), present_of(place.directory)
        earlier = Earlier(present, inode.mode, inode.uid, holder, place.name, inode.ctime_ns)
        return Line(self.tables, self._asker, earlier, self.volume).is_open(want)

    def _can_act_as(self, uid: int) -> bool:
        return rights.mapped(self.credential, Credentials(uid, uid)).uid in (0, uid)

    def _places(self, inode: Inode) -> tuple[Place, ...]:
        """Return the names under which an inode of a snapshot was shown, the latest last."""
        shown = self._recalled(inode)
        return shown.places if shown else ()

    def _search_place(self, directory: Inode) -> tuple[Place, ...]:
        """A program may have entered the directory under an earlier leader."""
        if snapshot := snapshots.by_slot(self.tables, slot_of(directory.number)):
            rows = AsOf(self.tables, snapshot.number)
            names = rows.steps(DENTRIES, *range_of(present_of(directory.parent)))
            for at, entry in islice(names, SEARCHED_MAX):
                if entry and decode_entry(entry)[0] == present_of(directory.number):
                    self.note_place(directory, Place(directory.parent, at[8:]))
                    break
        return self._places(directory)

    def _states(self, inode: Inode) -> list[Inode]:
        """Return the inode, and for one of a snapshot its present state if that is binding."""
        is_bound = self.limits_users and is_history(inode.number)
        now = find_inode(self.tables, present_of(inode.number)) if is_bound else None
        return [inode, now] if now and not rights.can_be_owner(self.credential, now) else [inode]

    def reaches(self, number: int) -> bool:
        if not self.limits_users:
            return self.contains(number)
        try:
            self.require(number)
        except Failure as failure:
            if failure.code is not Code.ERRNO:
                raise
            return False
        return True

    def may_write(self, number: int) -> bool:
        return may_write(self.tables, self.credential, number)

    def check_caller(self, caller: Credentials) -> None:
        if rights.mapped(self.credential, caller) != caller:
            raise rights.insufficient(self.credential, f"act as user {caller.uid}:{caller.gid}")

    def note_shown(self, inode: Inode) -> None:
        """Remember a file of the present that the credential has reached."""
        if not stat.S_ISDIR(inode.mode) and not rights.can_be_owner(self.credential, inode):
            self._shown.put(inode.number, _Shown(_version(inode)))

    def note_place(self, inode: Inode, place: Place) -> None:
        """Remember the name by which the credential has reached an inode of a snapshot."""
        if not stat.S_ISDIR(inode.mode) and rights.can_be_owner(self.credential, inode):
            last = last_permissions(self.tables, present_of(inode.number))
            if rights.can_be_owner(self.credential, last or inode):
                return  # it needs no name, and would displace those that do
        others = (one for one in self._places(inode) if one != place)
        self._shown.put(inode.number, _Shown(_version(inode), (*others, place)[-PLACES_MAX:]))

    def _recalled(self, inode: Inode) -> _Shown | None:
        shown = self._shown.get(inode.number)
        return shown if shown and shown.version == _version(inode) else None

    def _has_path(self, inode: Inode) -> bool:
        number = inode.number
        tables = self.tables
        if is_history(number):
            if is_link(number) or is_listing(number):
                # The `..` of a list shows the directory in which it stands.
                return number == SNAPSHOTS or self.reaches(present_of(number))
            tables = self.view(number)
            if snapshots.catalog(self.tables).root_only:
                return False
        if present_of(number) == self.volume or rights.can_be_owner(self.credential, inode):
            return True
        if stat.S_ISDIR(inode.mode):
            return self._can_search(tables, inode.parent)
        if (is_history(number) or not inode.nlink) and self._recalled(inode):
            return True
        if self._is_owned(number):  # its client has to write out what it has accepted
            return True
        return any(self._can_search(tables, directory) for directory in self._directories(inode))

    def _is_owned(self, number: int) -> bool:
        return credentials.of_session(self.tables, self._owner_of(number)) == self.credential

    def _directories(self, file: Inode, depth: int = HOLDERS_FOLLOWED) -> list[int]:
        """Return directories that have, or have lost, a name of the file."""
        if is_history(file.number):
            return []
        if not name_index.is_whole(self.tables):
            raise Failure(Code.OVERLOADED, "the index of names is being made")
        names_of = name_index.names_of if file.nlink else trash.lost_names
        found = []
        for holder, name in names_of(self.tables, file.number, NAMES_TRIED):
            if name:
                found.append(holder)
            elif depth and (emptied := find_inode(self.tables, holder)):
                # This has that file's earlier contents.
                found += self._directories(emptied, depth - 1)
        return [directory for directory in found if self.contains(directory)]

    def _can_search(self, tables: Readable, number: int) -> bool:
        """Whether the credential can search the directory, and all that lead to it."""
        passed: set[int] = set()
        while number not in passed:
            passed.add(number)
            directory = find_inode(tables, number)
            if directory is None or not self.permits(directory, EXECUTE):
                return False
            if present_of(number) == self.volume or rights.can_be_owner(self.credential, directory):
                return True
            number = directory.parent
        return False


def _version(inode: Inode) -> int:
    """Tells apart the snapshots that have had the same slot."""
    return inode.clones if is_history(inode.number) else 0
