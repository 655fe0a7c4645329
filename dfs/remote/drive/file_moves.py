"""The planner's decisions about files that have got another name (D8). Pure.

A file is known by its id at the cluster, and by inode and birth time here. The side that has not
moved it follows, and the record of what was synced goes with it. Its bytes are compared afterwards.

    another file has its old name     that one is new, unless this one has become its backup
    it has replaced a synced file     that one is removed, unless this was its temporary file
    files wait for each other's name  they step aside first
    the other side has its new name   the local one of the two gets the name of a conflict copy

What cannot be moved is left to the planner, which sees a removal and a new file.
"""

from collections.abc import Callable, Container, Iterable, Iterator
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from dfs.remote.drive import steps
from dfs.remote.drive.folder_plans import ASIDE, HERE, FolderPlans, Presence, is_unchanged
from dfs.remote.drive.names import is_conflict_copy_of, is_scratch_name_of
from dfs.remote.drive.nodes import LOCAL, REMOTE, SIDES, Local, Place, Remote, Spot, Synced
from dfs.remote.drive.state import State
from dfs.remote.drive.steps import Agree, At, Step, Wait

Node = Local | Remote
ForFiles = Callable[[At, Local | None, Remote | None, Synced | None], list[Step]]


class Seen(NamedTuple):
    """What the three trees have at one spot."""

    at: At
    local: Local | None
    remote: Remote | None
    synced: Synced | None

    @classmethod
    def of(cls, state: State, at: At) -> Seen:
        synced = state.synced(at.spot)
        return cls(at, state.local.get(at.local), state.remote.get(at.remote), synced)

    def on(self, side: int) -> Node | None:
        return self.remote if side else self.local

    def has_synced_file(self, side: int) -> bool:
        """Whether the name still leads to the file that was synced, edited or not."""
        node = file_or_none(self.on(side))
        if node is None or self.synced is None:
            return False
        if isinstance(node, Local):
            return node.may_be(self.synced.local)
        return node.id == self.synced.remote.id


class Arrival(NamedTuple):
    """A file or folder under a name with which it was not synced."""

    at: At
    node: Node


class Unexplained(NamedTuple):
    """The spots whose local file was replaced and is nowhere else, and the new local names."""

    replaced: Container[Spot] = ()
    new: Iterable[Place] = ()


class _Move(NamedTuple):
    """A synced file's old spot, and its new name on each side that has moved it."""

    home: Seen
    synced: Synced
    new: dict[int, Arrival]

    @property
    def leader(self) -> int:
        return REMOTE if REMOTE in self.new else LOCAL

    @property
    def target(self) -> At:
        return self.new[self.leader].at


def file_or_none[N: Local | Remote](node: N | None) -> N | None:
    return None if node is None or node.key else node


def _number(node: Node) -> int:
    return node.inode if isinstance(node, Local) else node.id


class FileMoves:
    """Decisions for one state. `own_work` and `for_files` are the planner's, for one name."""

    def __init__(
        self,
        state: State,
        folders: FolderPlans,
        dirty: list[Seen],
        unmovable: Container[int],
        *,
        own_work: ForFiles,
        for_files: ForFiles,
    ) -> None:
        self._state = state
        self._folders = folders
        self._dirty = dirty
        self._unmovable = unmovable
        self._own_work = own_work
        self._for_files = for_files
        self._moves: dict[Spot, _Move] = {}
        self._claimed: set[tuple[int, Place]] = set()  # the new names, with their sides

    def decide(self) -> dict[Spot, list[Step]]:
        """Return the steps for the old and new names of moved files."""
        decided = dict[Spot, list[Step]]()
        for seen in self.departures:
            move = None if seen.at.spot in self._moves else self._find(seen)
            if move is None:
                continue
            if self._is_possible(move):
                self._moves[seen.at.spot] = move
                self._claimed.update((side, one.at.on(side)) for side, one in move.new.items())
            elif self._waits_for_upload(move):
                decided[seen.at.spot] = [Wait(seen.at)]
        for move in self._moves.values():
            found = self._for_move(move)
            for at in (move.home.at, *(one.at for one in move.new.values())):
                decided.setdefault(at.spot, []).extend(found)
        return decided

    def is_leaving(self, spot: Spot) -> bool:
        return spot in self._moves

    def local_moves(self) -> dict[Spot, At]:
        """Return the new names that files have got here, as far as their folders are synced."""
        own = (move for move in self._moves.values() if move.leader == LOCAL)
        return {move.home.at.spot: move.target for move in own if move.target.pair}

    # -- what has moved

    @cached_property
    def departures(self) -> list[Seen]:
        """The spots that their synced file has left on some side."""
        return [
            seen
            for seen in (*self._dirty, *self._in_detached())
            if seen.synced and not all(map(seen.has_synced_file, SIDES))
        ]

    def _in_detached(self) -> Iterator[Seen]:
        """Yield the files of folders that have just vanished. Some may have been moved out."""
        for side, tree in enumerate(self._state.trees):
            for folder in (one for key in tree.detached for one in tree.below(key)):
                key = self._state.paired[side].get(folder, 0)
                for name in self._state.synced_in(key):
                    seen = Seen.of(self._state, self._folders.at(Spot((key, name))))
                    yield seen._replace(remote=None) if side else seen._replace(local=None)

    def arrivals(self, side: int) -> Iterator[Arrival]:
        """Yield all that is new under its name, with the contents of new folders."""
        waiting = [
            Arrival(seen.at, node)
            for seen in self._dirty
            if (node := seen.on(side))
            and not seen.has_synced_file(side)
            and self._folders.presence(seen.at.pair, side) is HERE
        ]
        for arrival in waiting:
            key = arrival.node.key
            if arrival.node.problem and (key or side == REMOTE or not _number(arrival.node)):
                continue
            if key in self._state.paired[side]:
                continue
            yield arrival
            if key:
                children = self._state.trees[side].children(key).items()
                waiting += [Arrival(At(0, (key, key), name), child) for name, child in children]

    @cached_property
    def _arrived_files(self) -> list[dict[int, Arrival]]:
        return [
            {_number(one.node): one for one in self.arrivals(side) if not one.node.key}
            for side in SIDES
        ]

    def new_name(self, side: int, synced: Synced) -> Arrival | None:
        """Return where a synced file has turned up, or the version that it was saved as."""
        if found := self._itself(side, synced):
            return found
        found = self._saved_version(side, synced)
        if found is None or found.at.on(side) in self._known_places[side]:
            return None
        return None if self._state.synced(found.at.spot) == synced else found

    @cached_property
    def _known_places(self) -> list[set[Place]]:
        """Where synced files have turned up. None of them is a version of another."""
        records = [seen.synced for seen in self.departures if seen.synced]
        return [
            {found.at.on(side) for synced in records if (found := self._itself(side, synced))}
            for side in SIDES
        ]

    def unexplained_files(self) -> Unexplained:
        left = [seen for seen in self.departures if not seen.has_synced_file(LOCAL)]
        found = [(seen, self.new_name(LOCAL, seen.synced)) for seen in left if seen.synced]
        replaced = {seen.at.spot for seen, arrival in found if seen.local and arrival is None}
        if not replaced:
            return Unexplained()
        known = {arrival.at.local for _, arrival in found if arrival}
        new = [
            at.local
            for at, _ in self._arrived_files[LOCAL].values()
            if at.local not in known and self._state.synced(at.spot) is None
        ]
        return Unexplained(replaced, new)

    def possible_copies(self) -> list[tuple[Seen, Arrival]]:
        """Pair edited files that the cluster has lost with its new files of that size and time."""
        lost: dict[tuple[int, int], list[Seen]] = {}
        for seen in self.departures:
            synced = seen.synced
            if synced is None or synced.removing is not None or not synced.remote.size_bytes:
                continue
            is_edited = file_or_none(seen.local) and not is_unchanged(seen.local, synced)
            if is_edited and seen.remote is None and self.new_name(REMOTE, synced) is None:
                lost.setdefault((synced.remote.size_bytes, synced.remote.mtime_ns), []).append(seen)
        if not lost:
            return []
        return [
            (seen, new)
            for new in self._arrived_files[REMOTE].values()
            for seen in lost.get((new.node.size_bytes, new.node.mtime_ns), ())
            if new.at.pair != seen.at.pair
            and new.at.remote not in self._known_places[REMOTE]
            and self._state.synced(new.at.spot) is None
        ]

    def _saved_version(self, side: int, synced: Synced) -> Arrival | None:
        arrived = self._arrived_files[side]
        if side == REMOTE:
            return arrived.get(self._state.saved_there.get(synced.remote.id, 0))
        identity, passed = synced.local.identity, set[tuple[int, int]]()
        while identity in self._state.saved_here and identity not in passed:
            passed.add(identity)
            identity = self._state.saved_here[identity]
            found = arrived.get(identity[0])
            if found and isinstance(found.node, Local) and found.node.identity == identity:
                return found
        return None

    def _itself(self, side: int, synced: Synced) -> Arrival | None:
        if side == REMOTE:
            return self._arrived_files[REMOTE].get(synced.remote.id)
        old = synced.local
        found = self._arrived_files[LOCAL].get(old.inode)
        if found is None or not isinstance(found.node, Local):
            return None
        now = found.node
        if now.birth and old.birth:
            return found if now.birth == old.birth else None
        is_untouched = now.sum in (b"", old.sum) and now.mtime_ns == old.mtime_ns
        return found if is_untouched else None

    def _find(self, seen: Seen) -> _Move | None:
        synced = seen.synced
        assert synced is not None
        new = {}
        for side in SIDES:
            found = None if seen.has_synced_file(side) else self.new_name(side, synced)
            if found is None or (side, found.at.on(side)) in self._claimed:
                continue
            if self._is_own(side, found.at, synced) or not self._is_save(side, seen, found.at):
                new[side] = found
        return _Move(seen, synced, new) if new and synced.removing is None else None

    def _is_save(self, side: int, home: Seen, to: At) -> bool:
        """Whether a rename is a part of saving a file, which stays the one with that name."""
        assert home.synced is not None
        if side == LOCAL and is_conflict_copy_of(to.name, home.at.name):
            return True
        if file_or_none(home.on(side)) and is_scratch_name_of(to.name, home.at.name):
            return True
        replaced = self._state.synced(to.spot)
        if replaced is None or not is_scratch_name_of(home.at.name, to.name):
            return False
        new_readers = replaced.remote.permissions[0] & ~home.synced.remote.permissions[0] & 0o044
        return side == REMOTE or not new_readers

    def _is_own(self, side: int, to: At, synced: Synced) -> bool:
        """Whether the client itself has made that move, and has not recorded it (D4)."""
        if not to.pair or self._state.synced(to.spot) is not None:
            return False
        note = self._state.note(to.local)
        return synced.local in note.sent if side else (synced.local.sum, synced) in note.fetched

    def _is_possible(self, move: _Move) -> bool:
        home, target, follower = move.home, move.target, 1 - move.leader
        if any(self._is_own(side, one.at, move.synced) for side, one in move.new.items()):
            return True
        if self._is_unmovable(move) or self._is_in_the_way(move):
            return False
        pairs = filter(None, (home.at.pair, target.pair))
        if any(self._folders.presence(key, REMOTE) is Presence.EXCLUDED for key in pairs):
            return False
        if any((node := home.on(side)) and node.problem for side in SIDES if side not in move.new):
            return False
        there = self._state.trees[follower].get(target.on(follower)) if target.pair else None
        if there is None or there.problem:
            return there is None
        return not there.key or self._folders.will_leave(follower, target, there)

    def _is_unmovable(self, move: _Move) -> bool:
        remote = move.home.remote
        return move.leader == LOCAL and remote is not None and remote.id in self._unmovable

    def _waits_for_upload(self, move: _Move) -> bool:
        """What the cluster cannot move is removed there once its copy has arrived."""
        return self._is_unmovable(move) and move.home.local is None

    def _is_in_the_way(self, move: _Move) -> bool:
        """Whether a local file might wait for something whose name it takes in another spelling.

        A folder makes way by itself, unless a file in it was edited or has moved there.
        """
        tree, names, home = self._state.local, self._state.in_the_way, move.home
        if not names:
            return False
        if LOCAL in move.new:
            kept = move.new[LOCAL].at
            if kept == move.target:
                return False
        elif home.local is None or is_unchanged(home.local, move.synced):
            return False
        else:
            kept = home.at
        return not names.isdisjoint(tree.where.get(key) for key in tree.above(kept.keys[LOCAL]))

    # -- the steps

    def _are_known(self, places: Iterable[At]) -> bool:
        return all(at.pair and self._folders.is_known(at, side) for at in places for side in SIDES)

    def _unclaimed(self, side: int, seen: Seen) -> bool:
        return (side, seen.at.on(side)) not in self._claimed

    def _for_move(self, move: _Move) -> list[Step]:
        home, synced = move.home, move.synced
        waiting: list[Step] = [Wait(home.at)]
        ours = move.new.get(LOCAL)
        if ours and isinstance(ours.node, Local):
            if not ours.node.sum and not (ours.node.birth and synced.local.birth):
                return [Wait(ours.at, ours.node.problem)] if ours.node.problem else waiting
            if self._blocks_other_spelling(ours.at) and ours.at != move.target:
                return [steps.KeepBoth(ours.at, ours.node, synced.remote.permissions)]
        paired = [one.at for one in move.new.values() if one.at.pair]
        if not self._are_known([home.at, *paired]):
            return waiting
        if recorded := self._record_own_work(move):
            return recorded
        source = self._source(move)
        if source is None:  # moved against removed: it stays
            is_listing = self._state.trees[1 - move.leader].incomplete
            return waiting if is_listing else [Agree(home.at, None)]
        if LOCAL not in move.new and home.at.local in self._state.in_the_way:
            return self._step_aside(move, source)
        found = self._follow(move, source) if len(paired) == len(move.new) else waiting
        if all(isinstance(step, Wait) for step in found) and self._is_name_needed(home):
            return self._step_aside(move, source)
        return found

    def _blocks_other_spelling(self, at: At) -> bool:
        is_in_the_way = at.local in self._state.in_the_way
        return is_in_the_way and bool(at.pair) and self._folders.is_known(at, LOCAL)

    def _record_own_work(self, move: _Move) -> list[Step]:
        """Record first what the client itself has done to a file that seems to have moved (D4).

        Taken for a user's, its own move would undo later ones, or rename the next file with the
        old name. Its own transfer to the old name would replace the bytes of the moved file.
        """
        for side, one in move.new.items():
            if self._is_own(side, one.at, move.synced):
                return [Agree(move.home.at, move.synced, one.at)]
        return self._own_transfers(move.home)

    @cached_property
    def _unrecorded(self) -> set[Spot]:
        """Where the client itself has moved a file. That is no conflict with the next one (D4)."""
        return {
            one.at.spot
            for move in self._moves.values()
            for side, one in move.new.items()
            if self._is_own(side, one.at, move.synced)
        }

    def _own_transfers(self, seen: Seen) -> list[Step]:
        local = file_or_none(seen.local) if self._unclaimed(LOCAL, seen) else None
        remote = file_or_none(seen.remote) if self._unclaimed(REMOTE, seen) else None
        if any(node and node.problem for node in (local, remote)):
            return []
        if local and not local.sum and self._state.note(seen.at.local).fetched:
            return [Wait(seen.at)]
        return self._own_work(seen.at, local, remote, seen.synced)

    def _source(self, move: _Move) -> Arrival | None:
        """Return the file on the side that follows. It may have been saved there."""
        side = 1 - move.leader
        if side in move.new:
            return move.new[side]
        node = file_or_none(move.home.on(side))
        return Arrival(move.home.at, node) if node and self._unclaimed(side, move.home) else None

    def _follow(self, move: _Move, source: Arrival) -> list[Step]:
        side, to = 1 - move.leader, move.target
        there = Seen.of(self._state, to)
        if to.spot in self._moves or to.spot in self._unrecorded:
            return [Wait(move.home.at)]
        if (node := there.on(side)) and node.key:  # that folder may wait for this file to leave it
            if source.at.pair == to.pair:
                return self._folders.obstacles(side, to)
            return self._rename(move, source, self._free_beside(move, to))
        if there.synced is not None or (there.on(side) is not None and source.at != to):
            return self._own_transfers(there) or self._clear(side, there)
        if source.at == to:
            return [Agree(move.home.at, move.synced, to)]
        return self._rename(move, source, to)

    def _clear(self, side: int, there: Seen) -> list[Step]:
        """Return the steps that free a name on one side, which a moved file has on the other."""
        at, local, remote, synced = there
        if synced is None:
            assert local is not None
            return [steps.KeepBoth(at, local, None)]
        if not is_unchanged(there.on(side), synced) or not self._unclaimed(side, there):
            is_summing = side == LOCAL and local is not None and not local.sum
            return [Wait(at)] if is_summing else [Agree(at, None)]
        if side == LOCAL:
            return self._for_files(at, local, None, synced)
        return self._for_files(at, None, remote, synced)

    def _is_name_needed(self, home: Seen) -> bool:
        """Whether a folder or another moved file waits for the old name."""
        has_folder = any(node and node.key for node in (home.local, home.remote))
        return has_folder or not all(self._unclaimed(side, home) for side in SIDES)

    def _free_beside(self, move: _Move, at: At) -> At:
        aside = replace(at, name=ASIDE % (move.synced.remote.id, move.synced.local.inode))
        while Seen.of(self._state, aside) != Seen(aside, None, None, None):
            aside = replace(aside, name=aside.name + b"0")
        return aside

    def _step_aside(self, move: _Move, source: Arrival) -> list[Step]:
        aside = self._free_beside(move, move.home.at)
        if source.at != move.home.at:  # both sides have moved it, and only its record is left
            return [Agree(move.home.at, move.synced, aside)]
        return self._rename(move, source, aside)

    def _rename(self, move: _Move, source: Arrival, to: At) -> list[Step]:
        side = 1 - move.leader
        home = move.home.at.spot
        step = steps.MoveFile(source.at, side, _number(source.node), to, home, move.synced)
        return self._folders.obstacles(side, to) or [step]
