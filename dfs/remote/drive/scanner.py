"""Keeps the local tree equal to the folder.

Events are only hints (D9): they say where to look, once the name has been quiet for a moment. A
file is summed after an event and whenever its stat differs. One that was changed just before is
summed again later, since a second write may leave its times as they are. A name is gone when two
listings, `CONFIRM_S` apart, lack it (D5).

A folder is known by inode and birth time. Without a birth time its inode and a file in it have to
agree (D8). Any other folder gets a new key. Both names of a renamed file are looked at in one scan,
even if one is not quiet yet.
"""

import errno
import math
from collections.abc import Iterable, Mapping
from functools import partial

import trio
from msgspec.structs import replace

from dfs.remote.drive import reading
from dfs.remote.drive.choices import Choices
from dfs.remote.drive.jobs import Jobs
from dfs.remote.drive.names import ENCRYPTED_MARK, RESTING, SHARE_MARK, has_rested
from dfs.remote.drive.nodes import EXCLUDED, IGNORED, LOCAL, TOP, Local, Place, Spot
from dfs.remote.drive.rename_trail import RenameTrail
from dfs.remote.drive.seams import OWN, Directory, Env, Folder, Name, Stat
from dfs.remote.drive.similarity import SIMILAR, head_of
from dfs.remote.drive.state import State
from dfs.remote.drive.suspects import Suspects
from dfs.remote.drive.tree import NOT_LOOKED
from dfs.remote.sync_protocol.messages import SMALL_BYTES

QUIET_S, QUIET_MAX_S, POSTPONED_MAX_S = 0.1, 3.0, 10.0
CONFIRM_S = 0.5
RACY_S = 2.0
BACKLOG_S = 30.0  # by which a backlog may delay the second sum of a file
RETRY_S = 0.1
EVERYTHING_S = 600.0
SCAN_SHARE = 0.005  # of the time; full scans that take longer come less often, at least hourly
EVENTS_MAX = 1000  # after so many, some may have been dropped
SAVES_MAX = 10_000  # that are remembered while the client is offline or busy
NAMES_AT_ONCE = 500
ATTEMPTS = 3  # to sum a file, after which it is reported
_NOT_SYNCED = {
    "link": "it is a symbolic link",
    "special": "it is no ordinary file",
    "mount": "it is on another file system",
}
UNREACHABLE = "the system lists it, but does not find it; its path may be too long"
MISPLACED_ENCRYPTED = (
    "it has the files of an encrypted folder, which would be uploaded unencrypted: "
    "move it out, or remove its .dfs if you want that"
)
MISPLACED_SHARE = (
    'it is a shared folder outside of "Shared with me": move it back there, '
    "or remove its .dfs to sync it as your own copy"
)
_MOVED = errno.ESTALE, errno.ENOENT, errno.ENOTDIR, errno.ELOOP


class Scanner:
    """The only writer of the local tree."""

    def __init__(
        self,
        env: Env,
        state: State,
        folder: Folder,
        jobs: Jobs,
        choices: Choices,
    ) -> None:
        self._env, self._state, self._tree = env, state, state.local
        self._folder, self._jobs = folder, jobs
        self._choices = choices
        self._events: dict[bytes, tuple[float, float]] = {}  # by path: the first and the last
        self._counted, self._everything_s = 0, 0.0
        self._due: dict[Place, float] = {}  # names to look at, and when
        self._racy: dict[Place, float] = {}  # files to sum again, and when
        self._summing: dict[Place, tuple[Local, bool]] = {}  # with whether the sum will be racy
        self._expected: dict[Place, int] = {}
        self._attempts: dict[Place, int] = {}  # to sum a file, in vain
        self._unsure: dict[int, list[bytes]] = {}  # by folder, when this scan began
        self._retry_s = math.inf
        self._hinted_inodes: set[int] = set()  # of the files whose names have events
        self._suspects_rename = False  # in this scan
        self._is_scanning_all = False
        self._restless: set[bytes] = set()  # paths that were not quiet when they were last scanned
        self._links: dict[int, dict[Place, None]] = {}  # by inode: the names of files with several
        self._by_inode = {node.inode: key for key, node in self._tree.folders.items()}
        self._trail = RenameTrail(state, self._nearest)
        self._renames: list[tuple[bytes, bytes]] = []  # that the trail has not got yet
        self._suspects = Suspects(folder, self._choices, watched=[])

    def renamed(self, renames: Iterable[tuple[bytes, bytes]]) -> None:
        """Take the old and new paths of renames, in their order. Each path needs a hint, too."""
        for old, new in renames:
            self._choices.follow_rename(old, new)
            if len(self._renames) < SAVES_MAX:
                self._renames.append((old, new))

    def _follow_renames(self) -> None:
        for old, new in self._renames:
            self._trail.follow(old, new)
        self._renames.clear()

    def hint(self, paths: Iterable[bytes]) -> None:
        """Take the paths of events. The path b"" means that any name may have changed.

        Any other path also has its folder listed, for new and missing names.
        """
        now = self._env.clock.monotonic()
        for path in paths:
            node = self._tree.get(place := self._nearest(path))
            if node is not None and node.problem in (IGNORED, RESTING):
                # A build or a download must not keep it busy.
                self._due.setdefault(place, now + QUIET_MAX_S)
                continue
            if node is not None:
                self._hinted_inodes.add(node.inode)
            self._counted += 1
            for one in (path, b"") if self._counted >= EVENTS_MAX else (path,):
                self._events[one] = self._events.get(one, (now,))[0], now

    def scan_all_soon(self) -> None:
        self._restless.clear()
        self._everything_s = 0.0

    @property
    def scans_all_next(self) -> bool:
        return self._everything_s <= self._env.clock.monotonic()

    def doubt(self, place: Place) -> None:
        """The client is about to change that name, or has found it changed."""
        self._tree.unsure[place] = NOT_LOOKED
        self._due[place] = 0.0

    def expect(self, place: Place, key: int) -> None:
        """The client itself has moved that folder there, so no file in it has to agree."""
        self._expected[place] = key

    @property
    def is_busy(self) -> bool:
        """Whether the tree is about to change."""
        tree, lacks_sums = self._tree, any(not node.sum for node, _ in self._summing.values())
        has_events = not self._restless.issuperset(self._events)
        return bool(has_events or tree.unsure or tree.detached or tree.incomplete or lacks_sums)

    def pending(self) -> dict[bytes, bool]:
        """Return the paths that wait for their scan, and whether each keeps changing."""
        return {path: path in self._restless for path in self._events if path}

    def next_due(self) -> float:
        """Return when there is something to scan."""
        events = (_due(path, *times) for path, times in self._events.items())
        is_retrying = self._retry_s < math.inf
        detached = (since + CONFIRM_S for since in self._tree.detached.values() if not is_retrying)
        times = *events, *detached, *self._due.values(), *self._racy.values()
        return min(self._everything_s, self._retry_s, *times)

    async def scan(self, *, has_backlog: bool = False) -> None:
        """Look at everything that is due. A backlog of steps goes before summing files again."""
        tree, now = self._tree, self._env.clock.monotonic()
        self._retry_s, wanted = math.inf, self._take_due(now, has_backlog)
        failed, self._unsure = set[int](), {}
        for key, name in tree.unsure:
            self._unsure.setdefault(key, []).append(name)
        self._follow_renames()
        self._watch_ignored_files()
        self._suspects_rename = bool(wanted and self._trail)
        await self._scan_all(wanted, failed)
        if self._suspects_rename:
            for key, name in map(self._nearest, filter(None, self._events)):
                wanted.setdefault(key, {})[name] = None
            await self._scan_all(wanted, failed)
        self._hold_back_suspects()
        if not self._events:
            self._hinted_inodes.clear()
        for key, since in list(tree.detached.items()):
            if since == NOT_LOOKED:  # in an earlier process
                tree.detached[key] = now
            elif now - since >= CONFIRM_S and not failed:
                tree.drop(key)
        tree.unsure = {at: since for at, since in tree.unsure.items() if at[0] in tree.folders}
        self._collect_sums()
        self._follow_renames()
        self._trail.note_saves()
        took_s = self._env.clock.monotonic() - now
        if self._everything_s == now + EVERYTHING_S:
            self._everything_s += max(
                0.0, min(took_s / SCAN_SHARE, 6 * EVERYTHING_S) - EVERYTHING_S
            )

    async def _scan_all(self, wanted: dict[int, dict[bytes, None]], failed: set[int]) -> None:
        """Scan these names, and all incomplete folders. `failed` gets those that have moved."""
        tree = self._tree
        while keys := [
            key
            for key in (*wanted, *filter(tree.is_attached, tree.incomplete))
            if key not in failed
        ]:
            for key in dict.fromkeys(keys):
                names = wanted.pop(key, {})
                if key in tree.folders and not await self._scan(key, names, wanted):
                    failed.add(key)
                    self._retry_s = self._env.clock.monotonic() + RETRY_S
                    self._due |= {Place((key, name)): self._retry_s for name in names}

    def _take_due(self, now: float, has_backlog: bool) -> dict[int, dict[bytes, None]]:
        wanted = dict[int, dict[bytes, None]]()
        for path in [path for path, times in self._events.items() if _due(path, *times) <= now]:
            first_s, last_s = self._events.pop(path)
            if path and last_s - first_s > POSTPONED_MAX_S - QUIET_MAX_S:
                self._restless.add(path)
            else:
                self._restless.discard(path)
            if path:
                self._due[self._nearest(path)] = now
            else:
                self._everything_s = now
        self._is_scanning_all = self._everything_s <= now
        if self._is_scanning_all:
            self._everything_s, self._counted = now + EVERYTHING_S, 0
            self._tree.set_incomplete(TOP, True)
            self._links.clear()
        for times, until in ((self._due, now), (self._racy, now - has_backlog * BACKLOG_S)):
            for place in [place for place, due in times.items() if due <= until]:
                wanted.setdefault(place[0], {})[place[1]] = None
                del times[place]
        return wanted

    def _nearest(self, path: bytes) -> Place:
        """Return the place of a path, or of the first folder on it that is not in the tree."""
        key, (*above, last) = TOP, path.split(b"/")
        for name in above:
            node = self._tree.get(Place((key, name)))
            if node is None or not node.key or node.problem:
                return Place((key, name))
            key = node.key
        return Place((key, last))

    async def _scan(
        self, key: int, hinted: dict[bytes, None], wanted: dict[int, dict[bytes, None]]
    ) -> bool:
        """Scan the hinted names of a folder, or all. Returns False if the folder has moved."""
        tree = self._tree
        if not tree.is_attached(key):
            return True  # it is scanned whole if it turns up again
        if tree.problem(key):
            tree.set_incomplete(key, False)
            for name in self._unsure.pop(key, ()):
                tree.unsure.pop(Place((key, name)), None)
            return True
        try:
            await self._list(key, hinted)
        except OSError as error:
            if key == TOP:
                raise
            parent, name = place = tree.where.get(key, Place((TOP, b"")))
            if error.errno in _MOVED or not name:
                wanted.setdefault(parent, {})[name] = None
                self._due[place] = self._env.clock.monotonic() + RETRY_S
                return False
            tree.put(place, replace(tree.folders[key], problem=_unreadable(error)), 0.0)
            return await self._scan(key, hinted, wanted)
        return True

    async def _list(self, key: int, hinted: dict[bytes, None]) -> None:
        tree, directory = self._tree, self._state.directory(key)
        is_whole, began = key in tree.incomplete, self._env.clock.monotonic()
        present = dict.fromkeys(self._folder.names(directory))
        if key != TOP and OWN in present and (problem := self._of_other_engine(directory)):
            tree.put(tree.where[key], replace(tree.folders[key], problem=problem), 0.0)
            await self._scan(key, hinted, {})
            return
        known: Mapping[bytes, Local | None]
        known = tree.children(key) if is_whole else dict.fromkeys(tree.names(key))
        prefix = directory.path + b"/" if directory.path else b""
        names = [name for name in present if is_whole or name in hinted or name not in known]
        vanished = list[bytes]()
        for start in range(0, len(names), NAMES_AT_ONCE):
            some = names[start : start + NAMES_AT_ONCE]
            for name, found in zip(some, self._folder.stats(directory, some), strict=True):
                place = Place((key, name))
                self._state.modes.take(place, found)
                if found is not None and found.kind == "file" and found.links > 1:
                    self._take_link(place, found)
                if found is None:
                    vanished.append(name)
                elif found.kind == "folder":
                    self._take_folder(place, prefix + name, found, is_whole)
                elif name not in hinted and self._is_settled(place, prefix, known, found):
                    continue
                elif prefix + name not in self._events or self._is_other(place, found):
                    self._take_file(place, Name(directory, name), found, name in hinted)
            await trio.lowlevel.checkpoint()
        listed_again = set(self._folder.names(directory)) if vanished else ()
        for name in vanished:
            if name in listed_again:
                self._take_unreachable(Place((key, name)))
            else:
                del present[name]
        unsure = self._unsure.get(key, ()) if is_whole else ()
        for name in (*sorted(known), *hinted, *unsure):
            if name not in present:
                self._take_absence(Place((key, name)), began)
        tree.set_incomplete(key, False)

    def _of_other_engine(self, directory: Directory) -> str:
        """Return why a folder with a `.dfs` must not be uploaded as a part of this one, or ""."""
        if self._is_share(directory):
            return MISPLACED_SHARE
        return MISPLACED_ENCRYPTED if self._has_mark(directory, ENCRYPTED_MARK) else ""

    def _is_share(self, directory: Directory) -> bool:
        return self._has_mark(directory, SHARE_MARK)

    def _has_mark(self, directory: Directory, mark: bytes) -> bool:
        """Raises ESTALE if the directory has moved, and so only seems to lack the mark."""
        (own,) = self._folder.stats(directory, [OWN])
        if own is None or own.kind != "folder":
            return False
        inner = Directory(directory.path + b"/" + OWN, own.inode)
        return self._folder.stats(inner, [mark]) != [None]

    def _take_unreachable(self, place: Place) -> None:
        """A listed name is never gone (D5). Windows answers so for a path that is too long."""
        self._attempts[place] = attempts = self._attempts.get(place, 0) + 1
        if attempts < ATTEMPTS:  # it may just have been replaced
            self.doubt(place)
        else:
            self._put(place, Local(0, 0, problem=UNREACHABLE))

    def _take_absence(self, place: Place, listed_s: float) -> None:
        tree = self._tree
        self._put(place, None)
        self._attempts.pop(place, None)
        if place in tree.unsure and listed_s - tree.unsure[place] >= CONFIRM_S:
            del tree.unsure[place]
        elif place in tree.unsure:
            self._due[place] = tree.unsure[place] + CONFIRM_S + 0.001

    def _problem(self, place: Place, path: bytes, found: Stat) -> str:
        """What is excluded and was synced is left to the planner, which removes it here."""
        if self._choices.is_excluded_here(path):
            state, old = self._state, self._tree.get(place)
            is_paired = old is not None and old.key in state.paired[LOCAL]
            if not is_paired and not state.synced(
                Spot((state.paired[LOCAL].get(place[0], 0), place[1]))
            ):
                return EXCLUDED
        return self._ignored(place, path, found)

    def _ignored(self, place: Place, path: bytes, found: Stat) -> str:
        is_folder = found.kind in ("folder", "mount")
        identity = found.inode, found.birth
        problem = self._choices.problem(LOCAL, place, path, is_folder=is_folder, identity=identity)
        if problem != RESTING:
            return problem
        is_synced = self._state.synced(Spot((self._state.paired[LOCAL].get(place[0], 0), place[1])))
        return "" if is_synced or has_rested(found.mtime_ns, self._env.clock.wall_ns()) else RESTING

    # -- folders

    def _take_folder(self, place: Place, path: bytes, found: Stat, is_whole: bool) -> None:
        tree, old = self._tree, self._tree.get(place)
        problem = self._problem(place, path, found)
        is_same = old is not None and old.key and old.inode == found.inode
        if old is not None and is_same and not old.may_be(found):
            # macOS lowers a birth time with the mtime, and overlayfs renews it at the first change.
            is_same = self._has_same_file(old.key, Directory(path, found.inode))
        key = old.key if old is not None and is_same else 0
        if not key and problem in ("", EXCLUDED) and (key := self._moved(place, path, found)):
            problem = self._ignored(place, path, found)  # the cluster's has to follow first
        key = key or self._state.new_key()
        self._by_inode[found.inode] = key
        self._put(place, Local(key, found.inode, problem=problem, birth=found.birth))
        if problem or is_whole or not is_same or (old is not None and old.problem):
            tree.set_incomplete(key, not problem)

    def _moved(self, place: Place, path: bytes, found: Stat) -> int:
        """Return the key of the folder that was moved to that path, or 0."""
        key = self._by_inode.get(found.inode, TOP)
        if key == TOP or key not in self._tree.folders:
            return 0
        if self._expected.pop(place, 0) == key:
            return key
        if key in self._tree.where:  # a bind mount shows a directory twice
            directory, name = self._state.name(self._tree.where[key])
            there = self._stats(directory, [name])[0] if self._tree.is_attached(key) else None
            if there is not None and there.inode == found.inode and self._lists(directory, name):
                return 0
        if found.birth and (birth := self._tree.folders[key].birth):
            return key if birth == found.birth else 0
        return key if self._has_same_file(key, Directory(path, found.inode)) else 0

    def _has_same_file(self, key: int, directory: Directory) -> bool:
        children = self._tree.children(key)
        found = self._stats(directory, list(children))
        for (name, old), now in zip(children.items(), found, strict=True):
            if now is None or not old.may_be(now):
                continue
            if now.kind == "folder" and old.key:
                inner = Directory(directory.path + b"/" + name, now.inode)
                if self._has_same_file(old.key, inner):
                    return True
            elif (now.size_bytes, now.mtime_ns) == (old.size_bytes, old.mtime_ns):
                return True
        return False

    def _lists(self, directory: Directory, name: bytes) -> bool:
        try:
            return name in self._folder.names(directory)
        except OSError:
            return False

    def _stats(self, directory: Directory, names: list[bytes]) -> list[Stat | None]:
        try:
            return self._folder.stats(directory, names)
        except OSError:
            return [None] * len(names)

    # -- files

    def _take_link(self, place: Place, found: Stat) -> None:
        """A write causes an event for only one name of a file, so the others get a hint."""
        tree, old = self._tree, self._tree.get(place)
        places = self._links.setdefault(found.inode, {})
        is_new = place not in places
        places[place] = None
        if old is not None and (old.problem or old.is_as(found)):
            return
        if is_new and len(places) < found.links and not self._is_scanning_all:
            self.hint([b""])  # only a full scan finds the other names
        for other in places if old is not None else ():
            node = tree.get(other)
            if other != place and node and node.may_be(found) and not node.is_as(found):
                self.hint([tree.path(other)])

    def _is_settled(
        self, place: Place, prefix: bytes, known: Mapping[bytes, Local | None], found: Stat
    ) -> bool:
        """Whether the tree is right about a file. That spares a full scan most of its queries."""
        old = known.get(place[1])
        if old is None or not old.sum or old.is_racy or place in self._tree.unsure:
            return False
        if old.birth != found.birth:
            return False
        return old.is_as(found) and not self._problem(place, prefix + place[1], found)

    def _take_file(self, place: Place, name: Name, found: Stat, is_hinted: bool) -> None:
        path, old = b"/".join(filter(None, (name.directory.path, name.name))), self._tree.get(place)
        problem = self._problem(place, path, found)
        if found.kind == "file" and problem == IGNORED:
            self._choices.take_sample(path, partial(head_of, self._folder, name))
        elif found.kind == "file" and not problem and (old is None or not old.sum):
            problem = self._suspicion(place, path, found)
        if problem := problem or _NOT_SYNCED.get(found.kind, ""):
            self._put(place, Local(0, 0, problem=problem))
            return
        is_same = old is not None and _is_same(old, found) and bool(old.sum)
        if old is not None and is_same and not (old.is_racy or is_hinted):
            self._put(place, replace(old, birth=found.birth))
            return
        now_ns, times = self._env.clock.wall_ns(), (found.ctime_ns, found.mtime_ns)
        is_racy = any(abs(now_ns - time) < RACY_S * 1e9 for time in times)
        node = Local.of(found)
        if path in self._events:  # it is new, and still being written
            self._put(place, node)
        elif found.size_bytes >= SMALL_BYTES:
            self._put(
                place,
                replace(node, sum=old.sum, is_racy=True) if old is not None and is_same else node,
            )
            if place not in self._summing or not _is_same(self._summing[place][0], found):
                self._summing[place] = (
                    replace(node, sum=old.sum if old and is_same else b""),
                    is_racy,
                )
        else:
            try:
                self._summed(place, node, reading.read_small(self._folder, name, node)[1], is_racy)
            except OSError as error:
                self._not_summed(place, node, error)

    def _suspicion(self, place: Place, path: bytes, found: Stat) -> str:
        """Hold back a new file that resembles a missing ignored one. Events may be lacking."""
        state, samples = self._state, self._choices.samples()
        spot = Spot((state.paired[LOCAL].get(place[0], 0), place[1]))
        if not samples or state.synced(spot) is not None:
            return ""
        if self._tree.get(place) is None and not state.note(place).fetched:
            self._suspects.note_new(path, (found.inode, found.birth))
        for ignored, sample in samples:
            above, _, name = ignored.path.rpartition(b"/")
            if self._stats(Directory(above), [name]) != [None]:
                continue
            if sample.share_in(head_of(self._folder, state.name(place))) >= SIMILAR:
                self._choices.suspect(ignored, path, (found.inode, found.birth))
                return self._ignored(place, path, found)
        return ""

    def _watch_ignored_files(self) -> None:
        watched = [
            (file, sample)
            for file, sample in self._choices.samples()
            if file.identity[1]
            and not file.is_suspected
            and self._tree.get(self._nearest(file.path))
        ]
        self._suspects = Suspects(self._folder, self._choices, watched)

    def _hold_back_suspects(self) -> None:
        for ignored, path, identity in self._suspects.found(is_full_scan=self._is_scanning_all):
            place = self._nearest(path)
            node = self._tree.get(place)
            if node is None or node.identity != identity:
                continue
            self._choices.suspect(ignored, path, identity)
            problem = self._choices.problem(LOCAL, place, path, is_folder=False, identity=identity)
            if problem:
                self._put(place, Local(0, 0, problem=problem))

    def _collect_sums(self) -> None:
        for place, (node, is_racy) in list(self._summing.items()):
            now = self._tree.get(place)
            if now is None or replace(now, is_racy=False) != node:
                del self._summing[place]
                continue
            work = partial(reading.sum_of, self._env, self._folder, self._state.name(place), node)
            try:
                if (sum := self._jobs.result((place, node), work)) is None:
                    continue
                if place not in self._tree.unsure:
                    self._summed(place, node, sum, is_racy)
            except OSError as error:
                self._not_summed(place, node, error)
            del self._summing[place]
        self._jobs.drop_unwanted()

    def _summed(self, place: Place, node: Local, sum: bytes, is_racy: bool) -> None:
        self._put(place, replace(node, sum=sum, is_racy=is_racy))
        self._attempts.pop(place, None)
        if is_racy:
            self._racy[place] = self._env.clock.monotonic() + RACY_S

    def _not_summed(self, place: Place, node: Local, error: OSError) -> None:
        self._attempts[place] = attempts = self._attempts.get(place, 0) + 1
        if error.errno in _MOVED and attempts >= ATTEMPTS:
            self._put(place, Local(0, node.inode, problem="it keeps changing", birth=node.birth))
            self._racy[place] = self._env.clock.monotonic() + POSTPONED_MAX_S
        elif error.errno in _MOVED:
            self._put(place, replace(node, sum=b""))
            self.hint([self._tree.path(place)])
            self._due[place] = self._env.clock.monotonic() + POSTPONED_MAX_S  # its path may change
        else:
            self._put(place, Local(0, node.inode, problem=_unreadable(error), birth=node.birth))
            if error.errno != errno.EACCES or hasattr(error, "winerror"):  # as for a program's lock
                self._racy[place] = self._env.clock.monotonic() + POSTPONED_MAX_S

    def _is_other(self, place: Place, found: Stat) -> bool:
        """Whether a user has given the name to a file that did not have it."""
        old = self._tree.get(place)
        return old is None or not (old.may_be(found) or place in self._tree.unsure)

    def _note_save(self, old: Local, new: Local) -> None:
        if len(self._state.saved_here) < SAVES_MAX:
            self._state.saved_here[old.identity] = new.identity
            if old.inode in self._hinted_inodes:
                self._state.saved_with_events.add(old.identity)

    def _put(self, place: Place, node: Local | None) -> None:
        old = self._tree.get(place)
        if place not in self._tree.unsure and not (old and node and old.may_be(node)):
            has_arrived = node is not None and node.inode in self._hinted_inodes
            if old is not None:
                self._suspects.note_known(old.identity)
            self._suspects_rename |= old is not None or has_arrived
            if old and node and old.birth and node.birth and not (old.key or node.key):
                self._note_save(old, node)
        self._tree.put(place, node, self._env.clock.monotonic())


def _due(path: bytes, first_s: float, last_s: float) -> float:
    """A name that keeps changing has to be quiet for longer, but is not postponed for ever."""
    if not path:
        return min(last_s + QUIET_MAX_S, first_s + EVERYTHING_S / 10)
    quiet_s = min(QUIET_MAX_S, max(QUIET_S, (last_s - first_s) / 2))
    return min(last_s + quiet_s, first_s + POSTPONED_MAX_S)


def _unreadable(error: OSError) -> str:
    return f"it cannot be read: {error.strerror}"


def _is_same(node: Local, found: Stat) -> bool:
    """A chmod may come so soon after the last change that the ctime stays."""
    return node.is_as(found) and node.is_executable == Local.of(found).is_executable
