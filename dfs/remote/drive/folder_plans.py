"""The planner's decisions about folders, and about names that both sides use differently. Pure.

Folders are known by their keys, so a move is one step whatever is in the folder (D8). A folder that
is gone on one side is removed on the other once it is empty there. If anything in it has to stay,
it is made again. If it was moved on the other side, it comes back whole.
"""

import enum
from collections.abc import Container

from msgspec.structs import replace

from dfs.errors import quoted
from dfs.remote.drive.names import LITTER
from dfs.remote.drive.nodes import (
    EXCLUDED,
    IGNORED,
    LOCAL,
    REMOTE,
    SIDES,
    TOP,
    Local,
    Pair,
    Place,
    Remote,
    Spot,
    Synced,
)
from dfs.remote.drive.state import MADE, State
from dfs.remote.drive.steps import (
    At,
    KeepBoth,
    MakeFolder,
    MoveFolder,
    RemoveFolder,
    RenewFolder,
    SetPair,
    Step,
    Wait,
)

IGNORED_MAX = 20  # names of a removed folder that are looked at
ASIDE = b".dfs-moving-%d-%d"  # the name of what had to make way before it could move


class Presence(enum.Enum):
    """What has become of a synced folder on one side."""

    HERE = enum.auto()
    UNKNOWN = enum.auto()  # for now, or because of a problem with it or above it
    EXCLUDED = enum.auto()
    GONE = enum.auto()
    REPLACED = enum.auto()  # gone, and a new folder has its name
    RETURNING = enum.auto()  # gone or excluded, but the other side has moved it or one above


HERE, UNKNOWN, GONE = Presence.HERE, Presence.UNKNOWN, Presence.GONE


def is_unchanged(node: Local | Remote | None, synced: Synced | None) -> bool:
    """Whether that is a file with the bytes that were last synced."""
    if node is None or synced is None or node.key or node.problem:
        return False
    if isinstance(node, Local):
        return node.sum == synced.local.sum
    return node.version == synced.remote.version


class FolderPlans:
    """Decisions for one state. `unmovable` has the ids that the cluster has refused to move."""

    def __init__(self, state: State, unmovable: Container[int]) -> None:
        self._state, self._trees, self._pairs = state, state.trees, state.pairs
        self._unmovable = unmovable
        self._presences: dict[tuple[int, int], Presence] = {}

    def at(self, spot: Spot) -> At:
        return At(spot[0], self._pairs[spot[0]].keys, spot[1])

    def presence(self, key: int, side: int) -> Presence:
        if (key, side) not in self._presences:
            self._presences[key, side] = GONE  # homes may form a cycle for a moment
            self._presences[key, side] = self._presence(key, side)
        return self._presences[key, side]

    def _presence(self, key: int, side: int) -> Presence:
        pair, tree = self._pairs[key], self._trees[side]
        if pair.keys[side] in tree.folders:
            found = self.condition(side, pair.keys[side])
            is_saved = side == REMOTE and found is Presence.EXCLUDED and self._was_moved_out(key)
            return Presence.RETURNING if is_saved else found
        above = self.presence(pair.home[0], side) if pair.home[0] in self._pairs else GONE
        if above is Presence.EXCLUDED and self._spot(key, 1 - side) != pair.home:
            return Presence.RETURNING
        if above not in (HERE, GONE):
            return UNKNOWN if above is Presence.REPLACED else above
        place = self.at(pair.home).on(side) if above is HERE else Place((0, b""))
        node = tree.get(place)
        if place in tree.unsure or (node is not None and node.problem):
            return UNKNOWN
        if self._spot(key, 1 - side) != pair.home:
            return Presence.RETURNING
        is_replaced = node is not None and node.key and node.key not in self._state.paired[side]
        return Presence.REPLACED if is_replaced else GONE

    def is_known(self, at: At, side: int) -> bool:
        """Whether the tree of that side can be believed there."""
        is_settled = self.presence(at.pair, side) in (HERE, GONE, Presence.EXCLUDED)
        return is_settled and at.on(side) not in self._trees[side].unsure

    def _was_moved_out(self, key: int) -> bool:
        """Whether the user has moved a folder, or one above it, that is excluded at the cluster."""
        local, paired = self._trees[LOCAL], self._state.paired[LOCAL]
        above = (one for one in local.above(self._pairs[key].keys[LOCAL]) if one in local.where)
        return any(
            self._spot(one, LOCAL) != self._pairs[one].home
            and not self._has_arrived(one)
            and self.condition(REMOTE, self._pairs[one].keys[REMOTE]) is Presence.EXCLUDED
            for one in filter(None, map(paired.get, above))
        )

    def condition(self, side: int, folder: int) -> Presence:
        """Return the presence of a folder that is in the tree of that side."""
        tree = self._trees[side]
        chain = list(tree.above(folder))
        if chain[-1] != tree.top or any(tree.where.get(one) in tree.unsure for one in chain):
            return UNKNOWN
        problem = tree.problem(folder)
        if problem == EXCLUDED or (side == REMOTE and problem == IGNORED):
            return Presence.EXCLUDED
        return UNKNOWN if problem or any(one in tree.incomplete for one in chain) else HERE

    def _spot(self, key: int, side: int) -> Spot:
        """Return where a pair's folder is. Its parent is 0 if that is not synced."""
        parent, name = self._trees[side].where.get(self._pairs[key].keys[side], (0, b""))
        return Spot((self._state.paired[side].get(parent, 0), name))

    def _own(self, key: int, side: int) -> At:
        """Return where a pair's folder is on one side."""
        spot = self._spot(key, side)
        parent, name = self._trees[side].where.get(self._pairs[key].keys[side], (0, b""))
        return self.at(spot) if spot[0] else At(0, _keys(side, parent, 0), name)

    # -- a synced folder

    def for_pair(self, key: int) -> list[Step]:
        """Return the steps for the folder itself."""
        found = self._for_pair(key)
        is_stuck = self._state.in_the_way and all(isinstance(step, Wait) for step in found)
        if is_stuck and self._has_to_make_way(key):
            return [self._aside(LOCAL, key, self._own(key, LOCAL))]
        return found

    def _has_to_make_way(self, key: int) -> bool:
        """Whether a local folder that cannot leave yet keeps another spelling from its name."""
        at, there = self._own(key, LOCAL), self.presence(key, REMOTE)
        if at.local not in self._state.in_the_way or self.presence(key, LOCAL) is not HERE:
            return False
        node = self._trees[LOCAL].folders[self._pairs[key].keys[LOCAL]]
        return (
            bool(at.pair) and there in (HERE, GONE) and self._leaving(LOCAL, at, node) is not None
        )

    def _for_pair(self, key: int) -> list[Step]:
        if key == TOP:
            return []
        pair = self._pairs[key]
        has = [pair.keys[side] in self._trees[side].folders for side in SIDES]
        at, presences = self._own(key, not has[LOCAL]), [self.presence(key, s) for s in SIDES]
        if not has[LOCAL] and (not has[REMOTE] or presences[REMOTE] is Presence.EXCLUDED):
            return [SetPair(at, key, None)]
        if self._trees[LOCAL].problem(pair.keys[LOCAL]) == IGNORED:
            return [SetPair(at, key, None)]
        if self._has_arrived(key):
            assert pair.moving is not None
            return [SetPair(at, key, replace(pair, home=pair.moving[1], moving=None))]
        if UNKNOWN in presences:
            return [Wait(at)]
        if Presence.RETURNING in presences:
            return [SetPair(at, key, None)]
        for side, presence in enumerate(presences):
            if presence is Presence.REPLACED:
                return [self._for_replaced(key, side, at)]
            if presence is not HERE:
                return self._removal(key, 1 - side, is_eviction=presence is not GONE)
        return self._moves(key)

    def _for_replaced(self, key: int, side: int, at: At) -> Step:
        pair = self._pairs[key]
        new = self._trees[side].get(self.at(pair.home).on(side))
        assert new is not None
        now = replace(pair, keys=_keys(side, new.key, pair.keys[1 - side]))
        if side == REMOTE or self._state.model_at(LOCAL, pair.home) == pair.keys[REMOTE]:
            return SetPair(at, key, now)
        return RenewFolder(at, REMOTE, key, now)

    def _removal(self, key: int, side: int, *, is_eviction: bool) -> list[Step]:
        """Return the steps for a folder that only that side still has."""
        at, tree, folder = self._own(key, side), self._trees[side], self._pairs[key].keys[side]
        names = tree.names(folder, IGNORED_MAX)
        nodes = [tree.get(Place((folder, name))) for name in names]
        if not all(node and node.problem in (IGNORED, EXCLUDED) for node in nodes):
            return []
        if any(self._state.synced(Spot((key, name))) for name in names):
            return []
        kept = [
            name
            for name, node in zip(names, nodes, strict=True)
            if name not in LITTER or (node and node.key)
        ]
        if not kept:
            return [RemoveFolder(at, side, key, is_eviction, litter=min(names, default=b""))]
        where = ("at the cluster", "here")
        reason = (
            f"it was removed {where[side]}, but stays {where[1 - side]} "
            f"for what is ignored or excluded in it, such as {quoted(kept[0])}"
        )
        return [] if is_eviction else [Wait(at, reason)]

    def _has_arrived(self, key: int) -> bool:
        moving = self._pairs[key].moving
        return moving is not None and self._spot(key, moving[0]) == moving[1]

    def _moves(self, key: int) -> list[Step]:
        pair, side = self._pairs[key], self._follower(key)
        if side is None:
            permissions = self._trees[REMOTE].folders[pair.keys[REMOTE]].permissions
            now = replace(pair, home=self._spot(key, LOCAL), permissions=permissions, moving=None)
            local = self._trees[LOCAL].folders[pair.keys[LOCAL]]
            now = replace(now, identity=local.identity)
            return [] if now == pair else [SetPair(self._own(key, LOCAL), key, now)]
        at, target = self._own(key, side), self._spot(key, 1 - side)
        if side == REMOTE and pair.keys[REMOTE] in self._unmovable:  # it is uploaded anew
            return [SetPair(at, key, replace(pair, keys=(-key, pair.keys[REMOTE])))]
        if not target[0]:
            return [Wait(at)]
        if self._is_inside(target[0], key, side):
            if side == REMOTE and self._ends_in_itself(key):  # now it is the cluster's move
                return [SetPair(at, key, replace(pair, home=target))]
            return [Wait(at)]
        return self.obstacles(side, self.at(target)) or [MoveFolder(at, side, key, self.at(target))]

    def _follower(self, key: int) -> int | None:
        """Return the side that has to move the folder. Of two moves the cluster's wins."""
        local, remote = self._spot(key, LOCAL), self._spot(key, REMOTE)
        if local == remote and local[0]:
            return None
        return REMOTE if remote == self._pairs[key].home else LOCAL

    def _is_inside(self, key: int, outer: int, side: int) -> bool:
        chain = self._trees[side].above(self._pairs[key].keys[side])
        return self._pairs[outer].keys[side] in chain

    def _ends_in_itself(self, key: int) -> bool:
        """Whether the folder would be its own ancestor after all moves."""
        passed, at = set[int](), key
        while at and at not in passed:
            passed.add(at)
            keys = self._pairs[at].keys
            side = LOCAL if self._follower(at) == REMOTE else REMOTE
            side = side if keys[side] in self._trees[side].where else 1 - side
            chain = list(self._trees[side].above(keys[side]))[1:]
            at = next(filter(None, map(self._state.paired[side].get, chain)), 0)
        return at == key

    # -- a new folder

    def for_new(self, side: int, at: At, new: int) -> list[Step]:
        """Return the steps for a folder of that side which is not synced."""
        other = 1 - side
        if model := self._model(side, at):
            return [self._pairing(at, side, new, model)]
        if steps := self._for_copy(side, at, new):
            return steps
        there = self._trees[other].get(at.on(other))
        if there is not None and there.key and there.key not in self._state.paired[other]:
            is_taken = self._model(other, at) or self._for_copy(other, at, there.key)
            return [Wait(at) if is_taken else self._pairing(at, side, new, there.key)]
        return self.obstacles(other, at) or [MakeFolder(at, other, new)]

    def _pairing(self, at: At, side: int, own: int, other: int) -> SetPair:
        keys = _keys(side, own, other)
        remote = self._trees[REMOTE].folders.get(keys[REMOTE])
        return SetPair(at, 0, Pair(keys, at.spot, None if remote is None else remote.permissions))

    def _model(self, side: int, at: At) -> int:
        """If the client has made the new folder there, return the one that it has copied (D4)."""
        model = self._state.model_at(side, at.spot)
        node = self._trees[side].get(at.on(side)) if model else None
        if node is None or not node.key or node.problem or node.key in self._state.paired[side]:
            return 0
        is_own = side == LOCAL or node.key in self._state.setting(MADE, list[int], [])
        return model if is_own and model not in self._state.paired[1 - side] else 0

    def _for_copy(self, side: int, at: At, model: int) -> list[Step]:
        """Return the steps if the client has already made a copy of that new folder (D4)."""
        spot, tree = self._state.made_for(1 - side, model), self._trees[1 - side]
        if spot is None or spot[0] not in self._pairs:
            return []
        place = self.at(spot).on(1 - side)
        if place in tree.unsure:
            return [Wait(at)]
        copy = tree.get(place) if self._model(1 - side, self.at(spot)) else None
        return [] if copy is None else [self._pairing(self.at(spot), side, model, copy.key)]

    # -- making way

    def obstacles(self, side: int, at: At) -> list[Step]:
        """Return the steps that must come before something can get that name; none if it can."""
        presence = self.presence(at.pair, side)
        if presence is GONE and self.presence(at.pair, 1 - side) is HERE:
            pair = self._pairs[at.pair]
            home = self.at(pair.home)
            made = MakeFolder(home, side, pair.keys[1 - side], at.pair)
            return self.obstacles(side, home) or [made]
        if presence is Presence.EXCLUDED:
            return [Wait(at, "its folder is excluded")]
        if presence is not HERE or at.on(side) in self._trees[side].unsure:
            return [Wait(at)]
        there = self._trees[side].get(at.on(side))
        if there is None:
            return []
        if there.problem:
            return [Wait(at, f"its name is taken by something that is not synced: {there.problem}")]
        in_the_way = self._leaving(side, at, there)
        if in_the_way is not None:
            return [self._aside(side, key, at) for key in in_the_way] or [Wait(at)]
        local, remote = self._trees[LOCAL].get(at.local), self._trees[REMOTE].get(at.remote)
        if local is None or remote is None or not (local.key or local.sum):
            return [Wait(at)]
        synced = None if local.key else self._state.synced(at.spot)
        return [KeepBoth(at, local, synced.remote.permissions if synced else None)]

    def will_leave(self, side: int, at: At, node: Local | Remote) -> bool:
        """Whether something frees its name without a conflict."""
        return self._leaving(side, at, node) is not None

    def _leaving(self, side: int, at: At, node: Local | Remote) -> list[int] | None:
        """None if a node stays. Else return the folders, it or in it, that cannot move yet."""
        if at.on(side) in self._trees[side].unsure:
            return []
        if not node.key:
            is_waiting = isinstance(node, Local) and not node.sum and not node.problem
            other = self._trees[1 - side].get(at.on(1 - side))
            has_gone = other is None or other.key
            is_removed = has_gone and is_unchanged(node, self._state.synced(at.spot))
            return [] if is_waiting or is_removed or self._may_be_own(node, at) else None
        key = self._state.paired[side].get(node.key)
        if key is None or node.problem:
            return [] if not node.problem and self._model(side, at) else None
        presence = self.presence(key, 1 - side)
        if self._has_arrived(key) or self.presence(key, side) is not HERE:
            return []
        if presence is HERE:
            if self._follower(key) != side:
                return None
            return [] if self._can_move(key, side) else [key]
        if presence is not GONE:
            return []
        stuck = []
        for name, child in self._trees[side].children(node.key).items():
            if name in LITTER and child.problem == IGNORED and not child.key:
                continue
            inner = self._leaving(side, self.at(Spot((key, name))), child)
            if inner is None:
                return None
            stuck += inner
        return stuck

    def _may_be_own(self, file: Local | Remote, at: At) -> bool:
        """Whether the client may have put that file there, and has not recorded it yet (D4)."""
        note = self._state.note(at.local)
        if isinstance(file, Local):
            return any(sum == file.sum for sum, _ in note.fetched)
        return not file.problem and any(one.size_bytes == file.size_bytes for one in note.sent)

    def _can_move(self, key: int, side: int) -> bool:
        target = self._spot(key, 1 - side)
        if not target[0] or self.presence(target[0], side) is not HERE:
            return False
        is_free = self._trees[side].get(self.at(target).on(side)) is None
        return is_free and not self._is_inside(target[0], key, side)

    def _aside(self, side: int, key: int, beside: At) -> Step:
        name = ASIDE % (self._pairs[key].keys[REMOTE], key)
        return MoveFolder(self._own(key, side), side, key, replace(beside, name=name))


def _keys(side: int, own: int, other: int) -> tuple[int, int]:
    return (own, other) if side == LOCAL else (other, own)
