"""Keeps the remote tree equal to the cluster's folder, by listings and the feed.

The feed omits what has changed in a folder while that was unreadable or elsewhere. So a folder is
listed, with all below it, whenever it gets a name or becomes readable. Everything is listed once a
day, and when the cursor has expired. A name is gone when the feed has been read to its end once
more, since its new name may follow there (D5).

A catch-up always ends with a stamped request, so the stamp covers all that the tree has (D7).
"""

from contextlib import aclosing
from itertools import islice

from dfs.errors import Failure
from dfs.remote.crypt.marks import CONFIG_NAME
from dfs.remote.drive.api import Api, nonsense, remote_of
from dfs.remote.drive.choices import Choices
from dfs.remote.drive.copy_moves import CopyMoves
from dfs.remote.drive.long_poll import LongPoll
from dfs.remote.drive.names import FOREIGN, RESTING, Rules, has_rested
from dfs.remote.drive.nodes import EXCLUDED, IGNORED, LOCAL, REMOTE, Place, Remote, Spot
from dfs.remote.drive.seams import Env
from dfs.remote.drive.state import State
from dfs.remote.sync_protocol import messages

EVERYTHING_NS = 86_400 * 10**9
FOLDERS_AT_ONCE = 200
ASKED_MAX = 200  # new files of one catch-up whose earlier versions are asked for
CURSOR, LISTED, PATH = "cursor", "listed", "path"
_KNOWS_TEAMS = "knows teams"
SENT = "sent"  # a setting: a batch has left since the last catch-up


class Follower:
    """The only writer of the remote tree. `is_due`: the tree is known to be behind."""

    def __init__(self, env: Env, state: State, api: Api, rules: Rules, choices: Choices) -> None:
        self._clock, self._state, self._tree = env.clock, state, state.remote
        self._api, self._rules = api, rules
        self._long_poll = LongPoll(env.clock, api)
        self.is_due, self.may_change = True, True
        self._editable: list[int] = []
        self._reads = 0
        self._left: dict[int, Place] = {}  # in this catch-up: the ids of files that lost a name
        self._arrived: dict[Place, messages.Node] = {}  # and the files that got one
        self._skipped = "", ""  # between these cursors nothing has changed
        self._choices = choices
        self.copy_moves = CopyMoves(state, api, self._choices)

    def list_all_soon(self) -> None:
        self._state.set_setting(LISTED, 0)
        self.is_due = True

    def list_all_after_upgrade(self) -> None:
        """The nodes of a release before 0.14.0 lack `is_of_team`, and no feed would bring it."""
        if not self._state.setting(_KNOWS_TEAMS, bool, False):
            self._state.set_setting(_KNOWS_TEAMS, True)
            self.list_all_soon()

    def expect_own_changes(self) -> None:
        """Call this before a batch is sent."""
        self._state.set_setting(SENT, True)
        self.is_due = True

    @property
    def lacks_own_changes(self) -> bool:
        """Whether the tree may make it seem that others have undone the last batch."""
        return self._state.setting(SENT, bool, False)

    def may_change_in(self, folder: int) -> bool:
        """Whether the top, or another share at or above that folder, allows changes."""
        return self.may_change or any(one in self._editable for one in self._tree.above(folder))

    async def wait(self) -> None:
        """Return when there may be changes. Raises Failure."""
        start = cursor = self._state.setting(CURSOR, str, "")
        has_news = False
        while not has_news:
            answers = self._long_poll.answers(cursor, only_one=not self.may_change)
            async with aclosing(answers):
                async for answer in answers:  # to their end, so that the connection is kept
                    has_news = answer.has_changes or not self.may_change
                    if (now := self._state.setting(CURSOR, str, "")) == start:
                        self._skipped = start, (cursor := answer.cursor)
                    else:
                        start = cursor = now
                    if not answer.has_changes and (has_news or cursor != answer.cursor):
                        break  # the request is outdated

    async def catch_up(self) -> None:
        """Learn all that has changed before this call. Raises Failure."""
        listed_ns, now_ns = self._state.setting(LISTED, int, 0), self._clock.wall_ns()
        if not listed_ns or abs(now_ns - listed_ns) > EVERYTHING_NS:
            self._state.set_setting(LISTED, now_ns)
            self._tree.set_incomplete(self._tree.top, True)
            self.is_due = True
        if not self.is_due:
            return
        self.is_due = False
        try:
            await self._read()
            while self._tree.incomplete:
                await self._list_all()
                await self._read()
            for entry in await self.copy_moves.follow_pinned():
                self._take(Place((entry.folder, entry.name)), entry.node, is_renamed=True)
            await self._find_saved_files()
        except BaseException:
            self.is_due = True
            raise
        self._state.set_setting(SENT, False)
        self.is_due |= bool(self._tree.unsure or self._tree.detached or self._tree.incomplete)

    async def _read(self) -> None:
        tree, has_more = self._tree, True
        self._reads += 1
        while has_more:
            answer = await self._changes()
            for entry in answer.entries:
                if entry.folder in tree.folders:
                    self._take(Place((entry.folder, entry.name)), entry.node, entry.is_renamed)
            self._state.set_setting(CURSOR, answer.cursor)
            self._state.set_setting(PATH, answer.path)
            has_more, self.may_change = answer.has_more, answer.may_change
            self._editable = answer.editable
        if not tree.incomplete:
            tree.unsure = {at: read for at, read in tree.unsure.items() if read == self._reads}
            for key in [key for key, read in tree.detached.items() if read != self._reads]:
                tree.drop(key)

    async def _changes(self) -> messages.Changes:
        cursor = self._state.setting(CURSOR, str, "")
        try:
            return await self._api.changes(
                self._skipped[1] if self._skipped[0] == cursor else cursor
            )
        except Failure as failure:
            if failure.detail != "cursor":
                raise
        self._tree.set_incomplete(self._tree.top, True)
        return await self._api.changes("")

    async def _list_all(self) -> None:
        tree = self._tree
        seen = dict[int, dict[bytes, None]]()  # the names so far, of folders with several pages
        while tree.incomplete:
            for key in list(islice(tree.incomplete, FOLDERS_AT_ONCE)):
                if not tree.is_attached(key) or tree.problem(key):
                    tree.set_incomplete(key, False)  # it is listed when that changes
            keys = list(islice(tree.incomplete, FOLDERS_AT_ONCE))
            wanted = [(key, next(reversed(seen.get(key, {})), b"")) for key in keys]
            listings = await self._api.list_folders(wanted) if wanted else []
            for key, listing in zip(keys, listings, strict=False):
                self._take_page(key, listing, seen)

    def _take_page(
        self, key: int, listing: messages.Listing, seen: dict[int, dict[bytes, None]]
    ) -> None:
        tree, names = self._tree, seen.setdefault(key, {})
        for name, node in listing.entries:
            names[name] = None
            self._take(Place((key, name)), node, is_renamed=True)
        if listing.has_more and listing.entries:
            return
        del seen[key]
        tree.set_incomplete(key, False)
        if not listing.error:
            for name in tree.names(key):
                if name not in names:
                    self._take(Place((key, name)), None, is_renamed=False)
        elif key == tree.top:
            tree.set_incomplete(key, True)
            raise nonsense(f"the folder cannot be listed: {listing.error}")
        elif key in tree.where:  # the feed will say what has become of it
            unknown = messages.Node("folder", key, 0, 0, 0, tree.folders[key].permissions, False)
            self._take(tree.where[key], unknown, is_renamed=False)

    def _take(self, place: Place, node: messages.Node | None, is_renamed: bool) -> None:
        tree = self._tree
        self._note_other_file(place, node)
        if node is None:
            tree.put(place, None, self._reads)
            return
        if node.id in (0, tree.top, place[0]):
            raise nonsense("a folder contains itself")
        remote = remote_of(node, self._problem(place, node))
        is_news = is_renamed or tree.where.get(remote.key) != place
        was_unknown = remote.key in tree.folders and tree.folders[remote.key].problem
        if remote.key in tree.folders and tree.folders[remote.key].is_of_team != remote.is_of_team:
            self._note_team(remote)
        tree.put(place, remote, self._reads)
        if remote.key and (is_news or was_unknown):
            tree.set_incomplete(remote.key, True)

    def _note_team(self, folder: Remote) -> None:
        state = self._state
        pair = state.pairs.get(state.paired[REMOTE].get(folder.key, 0))
        if pair is not None and pair.keys[LOCAL] in state.local.where:
            state.note_team(state.local.where[pair.keys[LOCAL]], folder)

    def _note_other_file(self, place: Place, node: messages.Node | None) -> None:
        old = self._tree.get(place)
        if old is not None and node is not None and old.id == node.id:
            return
        self._arrived.pop(place, None)
        synced = self._state.synced(Spot((self._state.paired[REMOTE].get(place[0], 0), place[1])))
        if synced is not None and node is not None and synced.remote.id == node.id:
            return  # its own upload
        if old is not None and not old.key and (synced or old.problem == EXCLUDED):
            self._left[old.id] = place
        if node is not None and node.kind == "file" and len(self._arrived) < ASKED_MAX:
            self._arrived[place] = node

    async def _find_saved_files(self) -> None:
        """A file that was both renamed and saved has neither its name nor its id any more (D8)."""
        present = {node.id for node in self._arrived.values()}
        missing = {id: place for id, place in self._left.items() if id not in present}
        places = [place for place, node in self._arrived.items() if node.id not in self._left]
        if missing and places and len({*missing.values(), *places}) > 1:
            for place, ids in zip(places, await self._api.earlier_ids(list(places)), strict=True):
                for id in (id for id in ids if missing.get(id, place) != place):
                    node = self._arrived[place]
                    self._state.saved_there[id] = node.id
                    if self._choices.pass_exclusion(id, node.id) and place[0] in self._tree.folders:
                        self._take(place, node, is_renamed=True)
            await self.copy_moves.follow_files(
                missing.values(), {place: self._arrived[place] for place in places}
            )
        self._left.clear()
        self._arrived.clear()

    def _problem(self, place: Place, node: messages.Node) -> str:
        if place == (self._tree.top, FOREIGN + CONFIG_NAME):
            return IGNORED
        if refusal := self._rules.refusal(place[1]):
            return refusal
        path, is_folder = self._tree.path(place), node.kind == "folder"
        if self._choices.is_excluded_there(place, path, node.id):
            return EXCLUDED
        problem = self._choices.problem(REMOTE, place, path, is_folder=is_folder)
        if problem != RESTING:
            return problem
        is_synced = self._state.synced(
            Spot((self._state.paired[REMOTE].get(place[0], 0), place[1]))
        )
        return "" if is_synced or has_rested(node.mtime_ns, self._clock.wall_ns()) else RESTING
