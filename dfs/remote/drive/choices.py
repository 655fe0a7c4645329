"""Keeps a file or folder excluded or ignored when it, or a folder above it, is renamed (D12).

Users name paths. Each is bound to what it leads to when that is first seen, and follows it for as
long as the path stays excluded or the rule stays in the ignore file.

`Followed` is a setting of the database. A copy outside of it tells commands the present paths, and
outlives the database. Ids and keys count only in the database, and not after a restore.
"""

from collections.abc import Callable
from posixpath import basename

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from dfs.remote.drive.ignore_file import depends_on_folder, is_one_path
from dfs.remote.drive.names import (
    RESTING,
    Rules,
    is_doubtful,
    is_ignored_by_default,
    is_scratch_name_of,
)
from dfs.remote.drive.nodes import IGNORED, REMOTE, Place
from dfs.remote.drive.similarity import Sample
from dfs.remote.drive.state import State
from dfs.rules.namespace.program_names import document_of

SETTING = "followed"
SAMPLES = "samples"  # a setting: of the ignored files, by their rules. It has no copy outside.
SUSPECTED = (
    "it resembles a missing file that the rule {} ignores; "
    "name it in .dfsignore, with a leading ! to sync it"
)
RESERVED = "this device keeps accepted shares under that name: rename the one at the cluster"
IGNORED_MAX = 1000  # identities for one rule
EXCLUDED_IDS = "excluded"  # the setting of dfs 0.9.0: the given paths, by the ids of folders


class Exclusion(Struct):
    """The path that the user has `given`, and its present `path`, place and id at the cluster."""

    given: bytes
    path: bytes
    place: Place | None = None
    id: int = 0
    is_gone: bool = False  # what had that path has left it, and was not found elsewhere


class RuledFolder(Struct):
    """A folder in which a rule has ignored a name, when its path was `former`."""

    rule: str
    former: bytes
    path: bytes
    side: int
    key: int = 0


class IgnoredFile(Struct):
    """A local file or folder that a rule has named by its whole path.

    `is_suspected`: it only resembles such a file, so the status reports it.
    `is_foreign`: the rule is only that of a share, out of which the file was moved.
    """

    rule: str
    path: bytes
    identity: tuple[int, int]
    is_suspected: bool = False
    is_foreign: bool = False


class Followed(Struct):
    """`ignored` has, by rule, the births of the inodes that it ignores only where they are."""

    exclusions: list[Exclusion] = []
    folders: list[RuledFolder] = []
    files: list[IgnoredFile] = []
    ignored: dict[str, dict[int, int]] = {}

    def present_path(self, given: bytes) -> bytes:
        return next((one.path for one in self.exclusions if one.given == given), given)

    def ignores(self, rules: Rules, path: bytes, *, is_folder: bool) -> bool:
        """Whether a path is ignored because of one that it had before."""
        above, _, name = path.rpartition(b"/")
        if rules.rule_for(path, is_folder=is_folder):
            return False
        files = (one for one in self.files if not one.is_suspected)
        if any(one.path == path and one.rule in rules.lines for one in files):
            return True
        folders = (one for one in self.folders if one.path == above)
        return any(_applies(rules, one, name, is_folder=is_folder) for one in folders)


def _applies(rules: Rules, folder: RuledFolder, name: bytes, *, is_folder: bool) -> bool:
    return rules.rule_for(folder.former + b"/" + name, is_folder=is_folder) == folder.rule


class Choices:
    """`copy` is what `keep` has got last.

    `neighbours` are those of the other engines in the same outer folder.
    """

    def __init__(
        self,
        state: State,
        rules: Rules,
        copy: Followed | None = None,
        keep: Callable[[Followed], None] | None = None,
    ) -> None:
        self._state = state
        self._rules = rules
        self._keep = keep
        self._saved = b""
        self.neighbours: list[Followed] = []
        self._other_names: dict[bytes, Place] = {}  # of excluded files, by the given path
        copy = copy or Followed()
        stored = state.setting(SETTING, Followed, copy)
        self._followed = Followed(
            exclusions=[self._exclusion(given, stored) for given in rules.excluded],
            folders=[one for one in stored.folders if one.rule in rules.lines],
            files=[one for one in stored.files if one.is_foreign or one.rule in rules.lines],
            ignored={rule: one for rule, one in stored.ignored.items() if rule in rules.lines},
        )
        samples = state.setting(SAMPLES, dict[str, Sample], {})
        self._samples = {rule: one for rule, one in samples.items() if rule in rules.lines}
        if stored is copy:
            self.unbind()
        self._bind_to_known_tree()
        self._index()

    def _exclusion(self, given: bytes, stored: Followed) -> Exclusion:
        """A path that was followed may have been given anew, which frees the first one."""
        for one in stored.exclusions:
            if given == (one.path if one.path in self._rules.excluded else one.given):
                return Exclusion(given, one.path, one.place, one.id, one.is_gone)
        return Exclusion(given, given)

    def _bind_to_known_tree(self) -> None:
        """A new exclusion means what the user has seen, even if it is renamed by now."""
        tree = self._state.remote
        ids = self._state.setting(EXCLUDED_IDS, dict[int, bytes], {})
        self._state.set_setting(EXCLUDED_IDS, {})
        older = {path: tree.where.get(id) for id, path in ids.items()}
        for one in self._followed.exclusions:
            one.place = one.place or older.get(one.given) or self._place_of(one.path)
            if not one.id and one.place and (node := tree.get(one.place)):
                one.id = node.id

    def _place_of(self, path: bytes) -> Place | None:
        tree = self._state.remote
        key, place = tree.top, None
        for name in path.split(b"/"):
            place = Place((key, name))
            if (node := tree.get(place)) is None:
                return None
            key = node.key
        return place

    def unbind(self) -> None:
        """Go by the present paths, since ids and keys may mean something else now."""
        for exclusion in self._followed.exclusions:
            exclusion.place, exclusion.id = None, 0
        for folder in self._followed.folders:
            folder.key = 0
        self._index()
        self._state.set_setting(SETTING, self._followed)

    def _index(self) -> None:
        self._excluded = {self._rules.comparable(one.path) for one in self._followed.exclusions}
        self._folders: dict[tuple[int, int | bytes], list[RuledFolder]] = {}
        for one in self._followed.folders:
            self._folders.setdefault((one.side, one.key or one.path), []).append(one)

    def save(self) -> bool:
        """Take the present paths from the trees. Returns whether an excluded one has changed."""
        for exclusion in self._followed.exclusions:
            self._update_exclusion(exclusion)
            node = self._state.remote.get(exclusion.place) if exclusion.place else None
            exclusion.is_gone = bool(exclusion.id) and node is None
        for one in self._followed.folders:
            tree = self._state.trees[one.side]
            if one.key not in tree.folders:
                one.key = 0
            elif tree.is_attached(one.key):
                one.path = tree.path(tree.where[one.key])
        folders = self._followed.folders
        folders[:] = [one for one in folders if one.key or one.path != one.former]
        before = self._excluded
        if (encoded := msgspec.msgpack.encode(self._followed)) != self._saved:
            self._index()
            self._state.set_setting(SETTING, self._followed)
            if self._keep is not None:
                self._keep(self._followed)
            self._saved = encoded
        return before != self._excluded

    def remote_places(self) -> dict[int, Place]:
        """Return by their ids what is excluded, and the folders in which a rule ignores a name."""
        state, tree = self._state, self._state.remote
        places = {one.id: one.place for one in self._followed.exclusions}
        for folder in self._followed.folders:
            if pair := state.pairs.get(state.paired[folder.side].get(folder.key, 0)):
                places[pair.keys[REMOTE]] = tree.where.get(pair.keys[REMOTE])
        return {
            id: place
            for id, place in places.items()
            if place and tree.is_attached(place[0]) and (node := tree.get(place)) and node.id == id
        }

    def follow_copy(self, old: int, new: int, place: Place) -> None:
        """A file or folder has got another id and place at the cluster."""
        tree = self._state.remote
        for one in self._followed.exclusions:
            if one.id == old:
                if one.place and one.place != place and tree.get(one.place):
                    tree.set_incomplete(one.place[0], True)  # its old name is free again
                one.id, one.place = new, place
        for folder in self._followed.folders:
            if (folder.side, folder.key) == (REMOTE, old):
                folder.key = new
        self._index()

    # -- exclusions

    def _update_exclusion(self, one: Exclusion) -> None:
        tree = self._state.remote
        if one.place is None:
            return
        other, now = self._other_names.get(one.given), tree.get(one.place)
        moved = tree.get(other) if other else None
        if other and moved and moved.id == one.id and (now is None or now.id != one.id):
            if now is not None:
                tree.set_incomplete(one.place[0], True)
            one.place = other
        if one.place[0] not in tree.folders:
            one.place = None
        elif tree.is_attached(one.place[0]):
            one.path = tree.path(one.place)
            if not tree.incomplete and (node := tree.get(one.place)):
                one.id = node.id  # it may have been saved

    def pass_exclusion(self, old: int, new: int) -> bool:
        """A file has been saved, and got another id. Returns whether it is excluded."""
        found = [one for one in self._followed.exclusions if one.id == old]
        for one in found:
            one.id = new
        return bool(found)

    def is_excluded_here(self, path: bytes) -> bool:
        return bool(self._excluded) and self._rules.comparable(path) in self._excluded

    def is_excluded_there(self, place: Place, path: bytes, id: int) -> bool:
        """Take what the cluster has at a name."""
        tree, comparable = self._state.remote, self._rules.comparable
        for one in self._followed.exclusions:
            if one.place is None:
                is_named = self.is_excluded_here(path) and comparable(path) == comparable(one.path)
                if is_named or one.id == id:
                    one.place, one.id = place, id
            elif one.id == id and one.place != place:
                if id not in tree.folders and is_scratch_name_of(place[1], one.place[1]):
                    return True
                old = tree.get(one.place)
                if old is not None and old.id != id:  # it was taken for a new version
                    tree.set_incomplete(one.place[0], True)
                elif old is not None and not old.key:  # a hard link, or its removal follows
                    self._other_names[one.given] = place
                    return True
                one.place = place
        return any(one.place == place for one in self._followed.exclusions)

    # -- ignored names

    def problem(
        self,
        side: int,
        place: Place,
        path: bytes,
        *,
        is_folder: bool,
        identity: tuple[int, int] = (0, 0),
    ) -> str:
        """Like `Rules.problem`. `identity` is that of a local file or folder.

        It is for the caller to find out whether a file that is `RESTING` has rested.
        """
        if self._rules.is_place_of_shares(path):
            return RESERVED if side == REMOTE else IGNORED
        rule = self._rules.rule_for(path, is_folder=is_folder)
        if rule.startswith("!"):
            return self._rules.problem(path, is_folder=is_folder)
        if rule:
            self._remember(rule, side, place[0], path, identity)
            return IGNORED
        if files := self._ignored_files(path, identity):
            is_suspected = all(one.is_suspected for one in files)
            return SUSPECTED.format(files[0].rule) if is_suspected else IGNORED
        for folder in self._ruled(side, place[0], path) if self._folders else ():
            if _applies(self._rules, folder, place[1], is_folder=is_folder):
                self._publish(folder.rule, identity)
                return IGNORED
        if self.neighbours and (rule := self._rule_of_neighbour(identity)):
            is_foreign = rule not in self._rules.lines
            file = IgnoredFile(rule, path, identity, is_suspected=True, is_foreign=is_foreign)
            self._followed.files.append(file)
            return SUSPECTED.format(rule)
        if is_ignored_by_default(path, is_folder=is_folder):
            return IGNORED
        if is_folder or not is_doubtful(place[1]):
            return ""
        return IGNORED if self._is_of_ignored_document(side, place, path) else RESTING

    def _is_of_ignored_document(self, side: int, place: Place, path: bytes) -> bool:
        """`#key.pem#` has the contents of `key.pem` (D12)."""
        if not (document := document_of(place[1])):
            return False
        own_path = path.removesuffix(place[1]) + document
        if any(one.path == own_path for one in self._followed.files):
            return True
        if rule := self._rules.rule_for(own_path, is_folder=False):
            return not rule.startswith("!")
        ruled = self._ruled(side, place[0], path) if self._folders else ()
        return any(_applies(self._rules, one, document, is_folder=False) for one in ruled)

    def _rule_of_neighbour(self, identity: tuple[int, int]) -> str:
        """Return the rule that has ignored a file before it crossed a share's border, or ""."""
        inode, birth = identity
        for other in self.neighbours:
            for rule, births in other.ignored.items():
                if births.get(inode) == birth:
                    return rule
        return ""

    def _publish(self, rule: str, identity: tuple[int, int]) -> None:
        inode, birth = identity
        if birth:
            births = self._followed.ignored.setdefault(rule, {})
            births[inode] = birth
            if len(births) > IGNORED_MAX:
                del births[next(iter(births))]

    def _ruled(self, side: int, key: int, path: bytes) -> list[RuledFolder]:
        for one in self._folders.pop((side, path.rpartition(b"/")[0]), ()):
            one.key = key
            self._folders.setdefault((side, key), []).append(one)
        return self._folders.get((side, key), [])

    def _ignored_files(self, path: bytes, identity: tuple[int, int]) -> list[IgnoredFile]:
        if not identity[1]:
            return []
        files = self._followed.files
        for one in [one for one in files if one.identity == identity and one.path != path]:
            self._move(one, path)
        found = [one for one in files if one.path == path]
        for one in found:
            one.identity = identity
            self._publish(one.rule, identity)
        return found

    def _move(self, file: IgnoredFile, path: bytes) -> None:
        """If it becomes a backup, the new version under its old name is ignored, too."""
        files = self._followed.files
        files[:] = [one for one in files if (one.rule, one.path) != (file.rule, path)]
        if is_scratch_name_of(basename(path), basename(file.path)):
            files.append(replace(file, identity=(0, 0)))
        file.path = path

    def follow_rename(self, old: bytes, new: bytes) -> None:
        """Take a local rename from its event. By the next scan, the inode may be another."""
        if is_scratch_name_of(basename(old), basename(new)):
            return
        for one in list(self._followed.files):
            if one.path == old or one.path.startswith(old + b"/"):
                self._move(one, new + one.path.removeprefix(old))

    def take_sample(self, path: bytes, read_head: Callable[[], bytes]) -> None:
        """Remember what an ignored file looks like, if a rule has named it by its whole path."""
        for one in self._followed.files:
            if one.path == path and (head := read_head()):
                sample = Sample.of(head)
                if sample != self._samples.get(one.rule):
                    self._samples[one.rule] = sample
                    self._state.set_setting(SAMPLES, self._samples)

    def samples(self) -> list[tuple[IgnoredFile, Sample]]:
        files = (one for one in self._followed.files if one.rule in self._samples)
        return [
            (one, self._samples[one.rule])
            for one in files
            if not is_ignored_by_default(one.path, is_folder=False)
        ]

    def paths_of(self, identity: tuple[int, int]) -> list[bytes]:
        """Return where an ignored file was last seen."""
        return [one.path for one in self._followed.files if one.identity == identity]

    def suspect(self, missing: IgnoredFile, path: bytes, identity: tuple[int, int]) -> None:
        self._followed.files.append(IgnoredFile(missing.rule, path, identity, is_suspected=True))

    def _remember(
        self, rule: str, side: int, key: int, path: bytes, identity: tuple[int, int]
    ) -> None:
        if not depends_on_folder(rule):
            if rule in self._rules.of_share_only:
                self._publish(rule, identity)
            return
        self._publish(rule, identity)
        above = path.rpartition(b"/")[0]
        if above and all(one.rule != rule for one in self._ruled(side, key, path)):
            folder = RuledFolder(rule, former=above, path=above, side=side, key=key)
            self._followed.folders.append(folder)
            self._folders.setdefault((side, key), []).append(folder)
        if identity[1] and is_one_path(rule):
            # Its predecessor may have been renamed, and be found later in this scan.
            files = [one for one in self._followed.files if one.identity != identity]
            for outdated in [one for one in files if one.path == path][:-1]:
                files.remove(outdated)
            self._followed.files = [*files, IgnoredFile(rule, path, identity)]
