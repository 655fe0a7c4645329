"""Recognizes moves between volumes or keys at the cluster, which give everything a new id (D8).

What the user has excluded, and folders in which a rule ignores something, are *pinned*: they get
an identity at the cluster, which the masters pass to the copy (D12). A synced file is recognized
by its time, size and sum. The records then name the copy, so the planner sees an ordinary rename.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from dfs.errors import Code, ignoring
from dfs.remote.drive.api import Api
from dfs.remote.drive.choices import Choices
from dfs.remote.drive.file_moves import Arrival, Seen
from dfs.remote.drive.nodes import LOCAL, REMOTE, Place, Remote, Spot, Synced
from dfs.remote.drive.state import State
from dfs.remote.sync_protocol import messages

PINNED = "pinned"  # a setting: the identities, by id
SUMMED_MAX_BYTES = 64 << 20  # in one catch-up, which delays all work; edited files have no limit


class CopyMoves:
    """All methods raise Failure."""

    def __init__(self, state: State, api: Api, choices: Choices) -> None:
        self._state = state
        self._api = api
        self._choices = choices
        self._refused: set[int] = set()  # ids that the gateway could not pin
        self._sums: dict[tuple[int, int], bytes] = {}  # of possible copies, by their versions

    async def pin(self) -> None:
        """Pin what the choices name now, and forget the rest."""
        places = self._choices.remote_places()
        before = self._state.setting(PINNED, dict[int, int], {})
        pinned = {id: identity for id, identity in before.items() if id in places}
        new = [id for id in places if id not in pinned and id not in self._refused]
        new = new[: messages.ITEMS_MAX]
        files = [messages.File(*places[id], (id, 0)) for id in new]
        for id, identity in zip(new, await self._api.pin(files) if new else [], strict=True):
            if identity:
                pinned[id] = identity
            else:
                self._refused.add(id)
        if pinned != before:
            self._state.set_setting(PINNED, pinned)

    async def follow_pinned(self) -> list[messages.Entry]:
        """Follow what has lost its id. Returns the names that the remote tree has to take anew."""
        state, places = self._state, self._choices.remote_places()
        pinned = state.setting(PINNED, dict[int, int], {})
        missing = [id for id in pinned if id not in places][: messages.ITEMS_MAX]
        holders = await self._api.holders([pinned[id] for id in missing]) if missing else []
        moved = []
        for id, entry in zip(missing, holders, strict=True):
            if entry is None or entry.node is None or entry.node.id == id:
                continue
            known = state.remote.get(Place((entry.folder, entry.name)))
            if known is None or known.id != entry.node.id:
                continue
            self._choices.follow_copy(id, entry.node.id, Place((entry.folder, entry.name)))
            key = state.paired[REMOTE].get(id)
            if key and entry.node.id not in state.paired[REMOTE]:
                pair = state.pairs[key]
                state.set_pair(key, replace(pair, keys=(pair.keys[LOCAL], entry.node.id)))
            moved.append(entry)
        return moved

    async def follow_files(
        self, left: Iterable[Place], arrived: Mapping[Place, messages.Node]
    ) -> None:
        """`left` are the names that have lost their files, and `arrived` the new files."""
        state, budget_bytes = self._state, SUMMED_MAX_BYTES
        sources = dict[tuple[int, int], list[tuple[Spot, Synced]]]()
        for place in left:
            spot = self._spot(place)
            synced = state.synced(spot)
            if synced and synced.removing is None and synced.remote.size_bytes:
                facts = synced.remote.size_bytes, synced.remote.mtime_ns
                sources.setdefault(facts, []).append((spot, synced))
        copies = dict[tuple[Spot, Synced], list[messages.Node]]()
        for place, node in arrived.items():
            alike = sources.get((node.size_bytes, node.mtime_ns), [])
            possible = [(spot, synced) for spot, synced in alike if self._may_be_move(spot, place)]
            if not possible or node.size_bytes > budget_bytes:
                continue
            budget_bytes -= node.size_bytes
            with ignoring(Code.ERRNO):
                outline = await self._api.outline(messages.File(*place, (node.id, node.version)))
                equal = [(spot, one) for spot, one in possible if one.local.sum == outline.sum]
                if len(equal) == 1:
                    copies.setdefault(equal[0], []).append(node)
        for (spot, synced), (copy, *others) in copies.items():
            if not others:
                remote = replace(synced.remote, id=copy.id, data_version=copy.version)
                state.set_synced(spot, replace(synced, remote=remote))

    async def follow_edited(self, possible: list[tuple[Seen, Arrival]]) -> bool:
        """Let pending edits follow the copies of their files. Returns whether any does."""
        if not possible:
            self._sums.clear()
        equal: dict[tuple[Spot, Remote], Synced] = {}
        for seen, (at, copy) in possible:
            assert seen.synced is not None
            assert isinstance(copy, Remote)
            if await self._sum_of(at.remote, copy) == seen.synced.local.sum:
                equal[seen.at.spot, copy] = seen.synced
        matches = Counter(end for pair in equal for end in pair)
        certain = [(spot, copy) for spot, copy in equal if matches[spot] == matches[copy] == 1]
        for spot, copy in certain:
            synced = equal[spot, copy]
            remote = replace(synced.remote, id=copy.id, data_version=copy.data_version)
            self._state.set_synced(spot, replace(synced, remote=remote))
        return bool(certain)

    async def _sum_of(self, place: Place, file: Remote) -> bytes:
        if file.version not in self._sums:
            with ignoring(Code.ERRNO):
                outline = await self._api.outline(messages.File(*place, file.version))
                self._sums[file.version] = outline.sum
        return self._sums.setdefault(file.version, b"")

    def _may_be_move(self, source: Spot, target: Place) -> bool:
        """Whether the old name is free, and the new one is new and in another folder."""
        state, spot = self._state, self._spot(target)
        folder = state.pairs[source[0]].keys[REMOTE]
        is_free = not (
            state.remote.is_attached(folder) and state.remote.get(Place((folder, source[1])))
        )
        return is_free and spot[0] != source[0] and state.synced(spot) is None

    def _spot(self, place: Place) -> Spot:
        return Spot((self._state.paired[REMOTE].get(place[0], 0), place[1]))
