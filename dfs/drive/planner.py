"""Decides what has to be done, from the dirty spots of the three trees. Pure.

The steps of one plan are independent: any of them may be carried out or fail, in any order. What
depends on another step waits for a later plan. Files are known by their names first: a file has
moved only if its old name is free and its new one was not synced (D8), or if the client itself
has moved it (D4).

    one side has changed a file              the other side gets it
    both have, to the same bytes             nothing travels
    both have, a text                        merged if the lines are apart
    both have, otherwise                     the cluster's keeps the name, ours is a conflict copy
    changed or moved against removed         it stays
    changed against moved                    both apply
    moved on both sides                      the cluster's move wins
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from functools import cached_property
from typing import NamedTuple, TypeVar

from dfs.drive import steps
from dfs.drive.executable_bit import as_synced, lacks_chmod, own_chmod
from dfs.drive.folder_plans import GONE, HERE, FolderPlans, Presence, is_unchanged
from dfs.drive.merging import is_text_name
from dfs.drive.nodes import EXCLUDED, IGNORED, LOCAL, REMOTE, SIDES, Local, Remote, Spot, Synced
from dfs.drive.state import State
from dfs.drive.steps import Agree, At, Step, Wait
from dfs.sync.messages import SMALL_BYTES

N = TypeVar("N", bound=Local | Remote)
Node = Local | Remote
ONLY_HERE = "it is excluded, but the cluster lacks this version: `include` it, or use .dfsignore"


class Plan(NamedTuple):
    """The steps, and the dirty spots and pairs that need none."""

    steps: list[Step]
    clean_spots: list[Spot]
    clean_pairs: list[int]


class _Seen(NamedTuple):
    """One dirty spot."""

    at: At
    local: Local | None
    remote: Remote | None
    synced: Synced | None

    def on(self, side: int) -> Node | None:
        return self.remote if side else self.local


def plan(state: State, sums: Mapping[tuple[int, int], bytes], unmovable: Container[int]) -> Plan:
    """`sums` has those of remote versions, and `unmovable` the ids that cannot be moved."""
    return _Planner(state, sums, unmovable).plan()


class _Planner:
    def __init__(
        self, state: State, sums: Mapping[tuple[int, int], bytes], unmovable: Container[int]
    ) -> None:
        self._state, self._trees, self._sums, self._unmovable = state, state.trees, sums, unmovable
        self._folders = FolderPlans(state, unmovable)
        self._seen = [self._look(spot) for spot in state.dirty()]
        self._decided: dict[Spot, list[Step]] = {}  # the old and new names of moved files

    def plan(self) -> Plan:
        for seen in (*self._seen, *self._in_detached()):
            _, local, remote, synced = seen
            if synced and not (is_unchanged(local, synced) and is_unchanged(remote, synced)):
                self._find_move(seen, synced)
        found, spots, pairs = dict[Step, None](), [], []
        for seen in self._seen:
            some = self._for_moved(seen) if seen.at.spot in self._decided else self._for_spot(seen)
            found |= dict.fromkeys(some)
            if not some:
                spots.append(seen.at.spot)
        for key in self._state.dirty_pairs:
            found |= dict.fromkeys(some := self._folders.for_pair(key))
            # One that is gone on a side stays dirty: a new folder may take its name.
            if not some and all(self._folders.presence(key, side) is HERE for side in SIDES):
                pairs.append(key)
        return Plan(list(found), spots, pairs)

    def _look(self, spot: Spot) -> _Seen:
        at, state = self._folders.at(spot), self._state
        return _Seen(at, state.local.get(at.local), state.remote.get(at.remote), state.synced(spot))

    def _is_known(self, at: At, side: int) -> bool:
        """Whether the tree of that side can be believed there."""
        is_settled = self._folders.presence(at.pair, side) in (HERE, GONE, Presence.EXCLUDED)
        return is_settled and at.on(side) not in self._trees[side].unsure

    # -- one spot

    def _for_spot(self, seen: _Seen) -> list[Step]:
        at, local, remote, synced = seen
        if local is not None and local.problem == IGNORED and remote is None and synced is None:
            return []
        if not (self._is_known(at, LOCAL) and self._is_known(at, REMOTE)):
            gone = [side for side in SIDES if synced and seen.on(side) is None]
            is_passing = len(gone) == 1 and self._folders.presence(at.pair, gone[0]) is HERE
            return [Wait(at, removes=1 - gone[0] if is_passing else None)]
        if self._is_excluded(seen):
            return self._for_excluded(seen)
        problem = (local and local.problem) or (remote and remote.problem)
        if problem:
            if any(node and node.problem not in (IGNORED, EXCLUDED) for node in (local, remote)):
                return [Wait(at, problem)]
            return [] if synced is None else [Agree(at, None)]  # or its removal would count later
        return self._for_files(at, _file(local), _file(remote), synced) + self._for_folders(seen)

    def _for_moved(self, seen: _Seen) -> list[Step]:
        """A move may wait for a new folder that has the very name that the file gets."""
        is_known = all(self._is_known(seen.at, side) for side in SIDES)
        return self._decided[seen.at.spot] + (self._for_folders(seen) if is_known else [])

    def _for_folders(self, seen: _Seen) -> list[Step]:
        found = list[Step]()
        for side in SIDES:
            node = seen.on(side)
            if node and node.key and not node.problem and node.key not in self._state.paired[side]:
                found += self._folders.for_new(side, seen.at, node.key)
        return found

    def _is_excluded(self, seen: _Seen) -> bool:
        node = seen.remote or seen.local
        is_inside = self._folders.presence(seen.at.pair, REMOTE) is Presence.EXCLUDED
        return is_inside or (node is not None and node.problem == EXCLUDED)

    @cached_property
    def _has_new_in_excluded(self) -> bool:
        return any(
            any(isinstance(step, Wait) for step in self._for_excluded(seen))
            for seen in self._seen
            if seen.local and self._is_excluded(seen)
        )

    def _for_excluded(self, seen: _Seen) -> list[Step]:
        at, local, _, synced = seen
        if local is None or local.key in self._state.paired[LOCAL] or local.problem == IGNORED:
            return [] if synced is None else [Agree(at, None)]
        if synced is not None and is_unchanged(local, synced):
            return [steps.RemoveFile(at, LOCAL, synced, is_eviction=True)]
        is_waiting = not (local.key or local.sum or local.problem)
        return [Wait(at, "" if is_waiting else ONLY_HERE)]

    def _for_files(
        self, at: At, local: Local | None, remote: Remote | None, synced: Synced | None
    ) -> list[Step]:
        if local is not None and not local.sum:
            return [Wait(at)]
        if local is None and remote is None:
            return [] if synced is None else [Agree(at, None)]
        if own := self._own_work(at, local, remote, synced):
            return own
        if local is not None and remote is not None:
            return self._for_both(at, local, remote, synced)
        side = LOCAL if remote is None else REMOTE  # that has the file
        if synced is not None and synced.removing == 1 - side:
            return [Agree(at, None)]
        if synced is not None and is_unchanged(local or remote, synced):
            if local is not None and (local.inode, local.sum) in self._moved_away:
                return [Agree(at, None)]  # or it would lose both its old and its new name
            if self._trees[1 - side].incomplete:  # it may have moved there
                return [Wait(at, removes=side)]
            if side == REMOTE and self._has_new_in_excluded:
                return [Wait(at, "it may have moved to an excluded name that is only here", side)]
            return [steps.RemoveFile(at, side, synced)]
        if local is not None:
            return self._folders.obstacles(REMOTE, at) or [steps.Upload(at, local, None, synced)]
        assert remote is not None
        return self._folders.obstacles(LOCAL, at) or [steps.Download(at, remote, None)]

    def _own_work(
        self, at: At, local: Local | None, remote: Remote | None, synced: Synced | None
    ) -> list[Step]:
        """Recognize a step that had its effect, but was not recorded (D4)."""
        note = self._state.note(at.local)
        for sum, then in note.fetched:
            if local is not None and local.sum == sum and not lacks_chmod(local, then, synced):
                return [Agree(at, then)]
        if remote is None:
            return []
        if synced is not None and is_unchanged(remote, synced):
            return [
                Agree(at, now) for sent in note.sent if (now := own_chmod(sent, remote, synced))
            ]
        for sent in note.sent:
            if sent.size_bytes == remote.size_bytes and remote.version not in self._sums:
                return [steps.Compare(at, remote)]
            if sent.sum == self._sums.get(remote.version):
                return [Agree(at, as_synced(sent, remote, synced))]
        return []

    def _for_both(self, at: At, local: Local, remote: Remote, synced: Synced | None) -> list[Step]:
        if synced is not None and is_unchanged(local, synced):
            if is_unchanged(remote, synced):
                return _for_attributes(at, local, remote, synced)
            return [steps.Download(at, remote, local)]
        if is_unchanged(remote, synced):
            return [steps.Upload(at, local, remote, synced)]
        if local.size_bytes == remote.size_bytes and remote.version not in self._sums:
            return [steps.Compare(at, remote)]
        if local.sum == self._sums.get(remote.version):
            return [Agree(at, as_synced(local, remote, synced))]
        is_small = max(local.size_bytes, remote.size_bytes) < SMALL_BYTES
        if synced is not None and is_small and is_text_name(at.name):
            return [steps.Merge(at, local, remote, synced)]
        return [steps.KeepBoth(at, local, remote.permissions)]

    # -- moved files

    def _in_detached(self) -> Iterator[_Seen]:
        """Yield the files of folders that have just vanished. Some may have been moved out."""
        for side, tree in enumerate(self._trees):
            for folder in (one for key in tree.detached for one in tree.below(key)):
                key = self._state.paired[side].get(folder, 0)
                for name, synced in self._state.synced_in(key).items():
                    yield _Seen(self._folders.at((key, name)), None, None, synced)

    @cached_property
    def _moved_away(self) -> set[tuple[int, bytes]]:
        """Inode and sum of the local files that have left a name which the cluster still has."""
        left = [seen for seen in self._seen if seen.local is None and seen.remote is not None]
        files = [seen.synced.local for seen in left if seen.synced is not None]
        files += [sent for seen in left for sent in self._state.note(seen.at.local).sent]
        return {(one.inode, one.sum) for one in files}

    @cached_property
    def _new_files(self) -> tuple[dict[int, tuple[At, Node]], ...]:
        """For each side, the files whose names were not synced, by inode."""
        found = dict[int, tuple[At, Node]](), dict[int, tuple[At, Node]]()
        for seen in self._seen:
            for side in SIDES:
                node = seen.on(side)
                is_new = node is not None and (node.key or seen.synced is None)
                if node and is_new and self._folders.presence(seen.at.pair, side) is HERE:
                    self._index(side, seen.at, node, found[side])
        return found

    def _index(self, side: int, at: At, top: Node, found: dict[int, tuple[At, Node]]) -> None:
        waiting = [(at, top)]
        for at, node in waiting:
            if node.problem or node.key in self._state.paired[side]:
                continue
            if node.key:
                keys, children = (node.key, node.key), self._trees[side].children(node.key)
                waiting += [(At(0, keys, name), child) for name, child in children.items()]
            else:
                found[node.inode if isinstance(node, Local) else node.id] = at, node

    def _new_name(self, side: int, synced: Synced) -> tuple[At, Node] | None:
        inode = synced.remote.id if side else synced.local.inode
        found = self._new_files[side].get(inode)
        if found is None or found[0].spot in self._decided:
            return None
        is_other = isinstance(found[1], Local) and found[1].sum not in (b"", synced.local.sum)
        return None if is_other else found

    def _find_move(self, seen: _Seen, synced: Synced) -> None:
        at, new = seen.at, [self._new_name(side, synced) for side in SIDES]
        own = [one and self._is_own_move(side, one[0], synced) for side, one in enumerate(new)]
        new = [new[side] if own[side] or seen.on(side) is None else None for side in SIDES]
        targets = [one[0] for one in new if one is not None]
        ours = targets[0] if len(set(targets)) == 2 else None  # it has to move on from there
        if not targets or synced.removing is not None or self._is_in_the_way(seen, ours):
            return
        is_summed = not any(one and isinstance(one[1], Local) and not one[1].sum for one in new)
        places = (at, *targets)
        is_known = all(one.pair and self._is_known(one, side) for one in places for side in SIDES)
        aside = self._make_way(ours, synced) if ours and is_summed else []
        found = aside or [Wait(at)]
        if is_summed and is_known:
            before = self._before_move(seen, synced, new)
            found = before or aside or self._for_move(seen, synced, new)
        if found:
            self._decided[at.spot] = found
        if found and synced.remote.id not in self._unmovable:
            self._decided |= {one.spot: found for one in targets if one.pair}

    def _is_in_the_way(self, seen: _Seen, moved_to: At | None) -> bool:
        """Whether a local file might wait for something whose name it takes in another spelling.

        A folder makes way by itself, unless a file in it was edited or has moved there.
        """
        tree, names = self._state.local, self._state.in_the_way
        if not names:
            return False
        is_edited = seen.local is not None and not is_unchanged(seen.local, seen.synced)
        keeping = filter(None, (seen.at if is_edited else None, moved_to))
        above = (tree.where.get(key) for at in keeping for key in tree.above(at.keys[LOCAL]))
        return (seen.local is not None and seen.at.local in names) or not names.isdisjoint(above)

    def _make_way(self, at: At, synced: Synced) -> list[Step]:
        """A file that both sides have moved frees its name if another spelling waits for that."""
        file = self._state.local.get(at.local)
        if file and at.local in self._state.in_the_way and at.pair and self._is_known(at, LOCAL):
            return [steps.KeepBoth(at, file, synced.remote.permissions)]
        return []

    def _is_own_move(self, side: int, to: At, synced: Synced) -> bool:
        note = self._state.note(to.local)
        return synced.local in note.sent if side else (synced.local.sum, synced) in note.fetched

    def _before_move(
        self, seen: _Seen, synced: Synced, new: list[tuple[At, Node] | None]
    ) -> list[Step]:
        """Record first what the client itself has done to a file that seems to have moved (D4).

        Taken for a user's, its own move would undo later ones, or rename the next file with the
        old name. Its own transfer to the old name would replace the bytes of the moved file.
        """
        at, local = seen.at, _file(seen.local)
        for side, one in enumerate(new):
            if one and self._is_own_move(side, one[0], synced):
                return [Agree(at, synced, one[0])]
        if any(node and node.problem for node in (local, seen.remote)):
            return []
        if local and not local.sum and self._state.note(at.local).fetched:
            return [Wait(at)]
        return self._own_work(at, local, _file(seen.remote), synced)

    def _for_move(
        self, seen: _Seen, synced: Synced, new: list[tuple[At, Node] | None]
    ) -> list[Step]:
        """Return no steps if it has to be handled as a removal and a new file."""
        at, (here, there) = seen.at, new
        if here is not None and there is not None:
            if here[0] == there[0]:
                return [Agree(at, synced, here[0])]
            return self._move(LOCAL, here[0], here[1], there[0], at, synced)
        side, moved = (REMOTE, here) if here is not None else (LOCAL, there)
        assert moved is not None
        node, to = _file(seen.on(side)), moved[0]
        if side == REMOTE and (node is None or synced.remote.id in self._unmovable):
            permissions = synced.remote.permissions
            if self._state.note(to.local).permissions != permissions:
                return [steps.Inherit(to, permissions)]
            return [] if node is None else [Wait(at)]  # removed once the upload is done
        if node is None or node.problem:
            return []
        return self._move(side, at, node, to, at, synced)

    def _move(self, side: int, at: At, node: Node, to: At, home: At, synced: Synced) -> list[Step]:
        is_taken = self._trees[side].get(to.on(side)) is not None
        presences = [self._folders.presence(one.pair, REMOTE) for one in (home, to)]
        if is_taken or Presence.EXCLUDED in presences:
            return []
        inode = node.inode if isinstance(node, Local) else node.id
        move = steps.MoveFile(at, side, inode, to, home.spot, synced)
        return self._folders.obstacles(side, to) or [move]


def _file(node: N | None) -> N | None:
    return None if node is None or node.key else node


def _for_attributes(at: At, local: Local, remote: Remote, synced: Synced) -> list[Step]:
    """Both sides have the synced bytes."""
    for side, now, then in ((LOCAL, remote, synced.remote), (REMOTE, local, synced.local)):
        mtime_ns = None if now.mtime_ns == then.mtime_ns else now.mtime_ns
        is_executable = None if now.is_executable == then.is_executable else now.is_executable
        if mtime_ns is not None or is_executable is not None:
            return [steps.Touch(at, side, local, remote, synced, mtime_ns, is_executable)]
    if (local.inode, remote) != (synced.local.inode, synced.remote) or synced.removing is not None:
        return [Agree(at, Synced(local, remote))]
    return []
