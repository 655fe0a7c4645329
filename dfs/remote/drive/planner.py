"""Decides what has to be done, from the dirty spots of the three trees. Pure.

The steps of one plan are independent: any of them may be carried out or fail, in any order. What
depends on another step waits for a later plan. `dfs.remote.drive.file_moves` decides about renamed
files, and `dfs.remote.drive.folder_plans` about folders.

    one side has changed a file              the other side gets it
    both have, to the same bytes             nothing travels
    both have, a text                        merged if the lines are apart
    both have, otherwise                     the cluster's keeps the name, ours is a conflict copy
    changed or moved against removed         it stays
    changed against moved                    both apply
    moved on both sides                      the cluster's move wins
"""

from collections.abc import Container, Mapping
from functools import cached_property
from typing import NamedTuple

from dfs.remote.crypt.marks import FOREIGN_NAME, LONG_NAME
from dfs.remote.drive import steps
from dfs.remote.drive.choices import RESERVED
from dfs.remote.drive.executable_bit import as_synced, lacks_chmod, own_chmod
from dfs.remote.drive.file_moves import Arrival, FileMoves, Seen, Unexplained, file_or_none
from dfs.remote.drive.folder_plans import HERE, FolderPlans, Presence, is_unchanged
from dfs.remote.drive.inheritance import inherited
from dfs.remote.drive.merging import is_text_name
from dfs.remote.drive.nodes import (
    EXCLUDED,
    IGNORED,
    LOCAL,
    REMOTE,
    SIDES,
    Local,
    Remote,
    Spot,
    Synced,
)
from dfs.remote.drive.state import State
from dfs.remote.drive.steps import Agree, At, Step, Wait
from dfs.remote.sync_protocol.messages import SMALL_BYTES

Node = Local | Remote
ONLY_HERE = "it is excluded, but the cluster lacks this version: `include` it, or use .dfsignore"


class Plan(NamedTuple):
    """The steps, and the dirty spots and pairs that need none."""

    steps: list[Step]
    clean_spots: list[Spot]
    clean_pairs: list[int]


def plan(state: State, sums: Mapping[tuple[int, int], bytes], unmovable: Container[int]) -> Plan:
    """`sums` has those of remote versions, and `unmovable` the ids that cannot be moved."""
    return Planner(state, sums, unmovable).plan()


class Planner:
    """Makes one plan. Then its public attributes have what `FileMoves` returns by these names."""

    def __init__(
        self, state: State, sums: Mapping[tuple[int, int], bytes], unmovable: Container[int]
    ) -> None:
        self._state, self._trees, self._sums, self._unmovable = state, state.trees, sums, unmovable
        self._folders = FolderPlans(state, unmovable)
        self._seen = [Seen.of(state, self._folders.at(spot)) for spot in state.dirty()]
        self.unexplained_files = Unexplained()
        self.possible_copies: list[tuple[Seen, Arrival]] = []
        self.local_moves: dict[Spot, At] = {}

    def plan(self) -> Plan:
        moves = FileMoves(
            self._state,
            self._folders,
            self._seen,
            self._unmovable,
            own_work=self._own_work,
            for_files=self._for_files,
        )
        decided = moves.decide()
        self.unexplained_files = moves.unexplained_files()
        self.possible_copies = moves.possible_copies()
        self.local_moves = moves.local_moves()
        found: dict[Step, None] = dict.fromkeys(inherited(self._state, self._seen, moves))
        spots, pairs = [], []
        for seen in self._seen:
            some = decided.get(seen.at.spot) or self._for_spot(seen)
            if seen.at.spot in decided and not moves.is_leaving(seen.at.spot):
                some = some + self._for_folder_at_new_name(seen)
            found |= dict.fromkeys(some)
            if not some:
                spots.append(seen.at.spot)
        for key in self._state.dirty_pairs:
            found |= dict.fromkeys(some := self._folders.for_pair(key))
            # One that is gone on a side stays dirty: a new folder may take its name.
            if not some and all(self._folders.presence(key, side) is HERE for side in SIDES):
                pairs.append(key)
        return Plan(list(found), spots, pairs)

    # -- one spot

    def _for_spot(self, seen: Seen) -> list[Step]:
        at, local, remote, synced = seen
        if local is not None and local.problem == IGNORED and remote is None and synced is None:
            return []
        if not (self._folders.is_known(at, LOCAL) and self._folders.is_known(at, REMOTE)):
            gone = [side for side in SIDES if synced and seen.on(side) is None]
            is_passing = len(gone) == 1 and self._folders.presence(at.pair, gone[0]) is HERE
            return [Wait(at, removes=1 - gone[0] if is_passing else None)]
        if self._is_excluded(seen):
            return self._for_excluded(seen)
        problem = (local and local.problem) or (remote and remote.problem)
        if problem:
            if any(node and node.problem not in (IGNORED, EXCLUDED) for node in (local, remote)):
                is_reserved = remote is not None and remote.problem == RESERVED
                return [Wait(at, RESERVED if is_reserved else problem)]
            return [] if synced is None else [Agree(at, None)]  # or its removal would count later
        return self._for_files(
            at, file_or_none(local), file_or_none(remote), synced
        ) + self._for_folders(seen)

    def _for_folder_at_new_name(self, seen: Seen) -> list[Step]:
        """A move may wait for a new folder that has the very name that the file gets."""
        is_known = all(self._folders.is_known(seen.at, side) for side in SIDES)
        return self._for_folders(seen) if is_known else []

    def _for_folders(self, seen: Seen) -> list[Step]:
        found = list[Step]()
        for side in SIDES:
            node = seen.on(side)
            if node and node.key and not node.problem and node.key not in self._state.paired[side]:
                found += self._folders.for_new(side, seen.at, node.key)
        return found

    def _is_excluded(self, seen: Seen) -> bool:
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

    def _may_be_undecryptable(self, file: Remote) -> bool:
        """Whether a vanished file has such a name now, or may be in a folder with one (E4)."""
        ids, has_folders = self._undecryptable
        return has_folders or file.id in ids

    @cached_property
    def _undecryptable(self) -> tuple[set[int], bool]:
        nodes = [seen.remote for seen in self._seen if seen.remote]
        for node in nodes:  # it grows by the contents of new folders
            if node.key and node.key not in self._state.paired[REMOTE]:
                nodes += self._trees[REMOTE].children(node.key).values()
        foreign = [node for node in nodes if node.problem in (FOREIGN_NAME, LONG_NAME)]
        return {node.id for node in foreign}, any(node.key for node in foreign)

    def _for_excluded(self, seen: Seen) -> list[Step]:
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
            if side == LOCAL and self._may_be_undecryptable(synced.remote):
                return [Wait(at, "it may have got a name that does not decrypt", side)]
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
        return [steps.Download(at, remote, local, is_conflict=True)]

    @cached_property
    def _moved_away(self) -> set[tuple[int, bytes]]:
        """Inode and sum of the local files that have left a name which the cluster still has."""
        left = [seen for seen in self._seen if seen.local is None and seen.remote is not None]
        files = [seen.synced.local for seen in left if seen.synced is not None]
        files += [sent for seen in left for sent in self._state.note(seen.at.local).sent]
        return {(one.inode, one.sum) for one in files}


def _for_attributes(at: At, local: Local, remote: Remote, synced: Synced) -> list[Step]:
    """Both sides have the synced bytes."""
    for side, now, then in ((LOCAL, remote, synced.remote), (REMOTE, local, synced.local)):
        mtime_ns = None if now.mtime_ns == then.mtime_ns else now.mtime_ns
        is_executable = None if now.is_executable == then.is_executable else now.is_executable
        if mtime_ns is not None or is_executable is not None:
            return [steps.Touch(at, side, local, remote, synced, mtime_ns, is_executable)]
    is_same_file = local.identity == synced.local.identity
    if not is_same_file or remote != synced.remote or synced.removing is not None:
        return [Agree(at, Synced(local, remote))]
    return []
