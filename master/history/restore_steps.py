"""Plans one step of a restore: the commands for a page of names, and the steps that follow.

It reads the tables and changes nothing. A directory takes two phases: first the names that it has
lost come back, then the restore goes on in what it has. Whatever belongs to the restore and gets no
command is named as missing. `restore_choice` decides for each name.
"""

import errno
import stat
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import islice

from msgspec.structs import replace

from dfs.messages.common import Credentials, Refused
from dfs.messages.operations import Keep
from dfs.messages.trash import (
    How,
    Missing,
    Phase,
    RestorePage,
    RestoreStep,
    StepTaken,
    Why,
)
from dfs.rules.namespace.permissions import EXECUTE, READ, may
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.quotas import PROMISED
from dfs.rules.namespace.records import FIRST_COOKIE, NUMBER_END, Inode, decode_entry, key, range_of
from dfs.rules.namespace.tables import DENTRIES, Tables
from master.history.private import Sight, has_been_closed, sight
from master.history.restore_choice import Choice, Scope, choose, is_needed
from master.history.restore_names import RestoreNames
from master.state import trash
from master.state.commands import RestoreName
from master.state.trash import Found, Lost, records, trees
from master.state.trash.trees import PART_NS, Restored

AT_ONCE = 256  # names in one page
Restoring = tuple[Lost, RestoreName]


@dataclass(slots=True)
class StepWork:
    """What one request has to commit, and what has come of it."""

    tables: Tables
    asked: RestorePage
    now_ns: int
    names: int = 0
    reverted: int = 0
    missing: list[Missing] = field(default_factory=list)
    following: list[RestoreStep] = field(default_factory=list)
    before_ns: list[int] = field(default_factory=list)  # when names went shortly before the tree
    waits_for_quota: bool = False
    _meanings: RestoreNames = field(init=False)
    _sight: Sight = field(init=False)

    def __post_init__(self) -> None:
        self._meanings = RestoreNames(self.tables, self.asked)

    def taken(self) -> StepTaken:
        return StepTaken(
            names=self.names,
            reverted=self.reverted,
            missing=tuple(self.missing),
            following=tuple(self.following),
            before=len(self.before_ns),
            before_ns=min(self.before_ns, default=0),
            waits_for_quota=self.waits_for_quota,
        )

    def count(self, command: RestoreName, answer: object) -> None:
        if isinstance(answer, Refused):
            self.missing.append(Missing(command.to_name, Why.REFUSED, answer.errno))
            self.waits_for_quota |= answer.detail == PROMISED
        elif command.replaces:
            self.reverted += 1
        else:
            self.names += 1

    def plan(self, step: RestoreStep) -> tuple[list[Restoring], RestoreStep | None]:
        """Return the commands of one page, and the step that goes on in the same directory."""
        directory = find_inode(self.tables, step.directory)
        if directory is None or not directory.nlink:
            self.missing.append(Missing(b"", Why.REFUSED, errno.ENOENT))
            return [], None
        self._sight = sight(
            self.tables,
            self.asked.caller,
            step.directory,
            step.source,
            above_ns=self.asked.above_ns,
        )
        tree = Restored(*step.tree) if len(step.tree) == len(Restored._fields) else None
        scope = Scope(tree, self.asked.since_ns, self.asked.removed_only)
        plan = self._plan_names if step.phase == Phase.NAMES else self._plan_entries
        return plan(replace(step, to_explain=()), directory, scope)

    # -- the names that a directory has lost

    def _plan_names(
        self, step: RestoreStep, directory: Inode, scope: Scope
    ) -> tuple[list[Restoring], RestoreStep | None]:
        source = find_inode(self.tables, step.source) or directory
        if step.only:
            page = [(step.only, trash.of_name(self.tables, source.number, step.only, notes=True))]
        else:
            page = trash.page(self.tables, source.number, step.after, AT_ONCE)
        may_read = may(source, self.asked.caller, READ | EXECUTE)
        if may_read and (unknown := self._to_explain(scope, page)):
            return [], replace(step, to_explain=unknown)
        if scope.tree is not None and not step.after:
            self._check_days(source, scope.tree)
        wanted, directory_ns = list[Restoring](), _time_before(directory, scope, page)
        names, needed = dict(page), set[bytes]()  # `needed`: logs of databases that come back
        for name in (todo := self._meanings.databases_first(names)):
            present = find_inode(self.tables, inode_at(self.tables, directory.number, name))
            shown = [one for one in names[name] if self._may_see(one[1])]
            chosen = shown[-1:] if name in needed else self._lasting(scope, name, shown)
            choice = choose(scope, chosen, present is not None, self._born_ns)
            if choice is None and may_read and present is None:
                self._note_if_left(scope, name, shown)
            elif choice is not None and not may_read:
                self.missing.append(Missing(b"", Why.REFUSED, errno.EACCES))
                return [], None
            elif choice is not None and self._is_closed(source.number, name, choice):
                self.missing.append(Missing(name, Why.REFUSED, errno.EACCES))
            elif choice is not None and self._is_due(step, scope, name, choice, present):
                command = RestoreName(
                    directory=source.number,
                    name=name,
                    id=choice.id,
                    to_directory=directory.number,
                    to_name=name,
                    caller=self.asked.caller,
                    replaces=present is not None,
                    directory_ns=0 if step.source else directory_ns,
                    keep=Keep.ALONE,
                    since_ns=scope.moment_of(choice.id, choice.lost),
                    covers_ns=choice.covers_ns,
                )
                wanted.append((choice.lost, command))
                self.missing += [Missing(name, Why.THINNED)] * (not choice.is_exact)
                logs = self._logs_of(source, name, choice) if scope.since_ns else {}
                todo += [one for one in logs if one not in names]
                names, needed = names | logs if logs else names, needed | logs.keys()
        if len(page) < AT_ONCE:
            return wanted, replace(step, phase=Phase.ENTRIES, after=b"")
        return wanted, replace(step, after=page[-1][0])

    def _to_explain(
        self, scope: Scope, page: Iterable[tuple[bytes, list[Found]]]
    ) -> tuple[bytes, ...]:
        return self._meanings.to_explain(
            name
            for name, versions in page
            if any(scope.is_since(lost) and self._may_see(lost) for _, lost in versions)
        )

    def _lasting(self, scope: Scope, name: bytes, versions: list[Found]) -> list[Found]:
        """Leave out locks and journals, unless a removed directory had them."""

        def is_lasting(id: int, lost: Lost) -> bool:
            if lost.note or scope.in_tree(id, lost) or not self._meanings.is_transient(name, lost):
                return True
            inode = find_inode(self.tables, lost.inode)
            return inode is not None and not stat.S_ISREG(inode.mode)

        return [one for one in versions if is_lasting(*one)]

    def _logs_of(self, source: Inode, name: bytes, choice: Choice) -> dict[bytes, list[Found]]:
        """Return the names and records of the logs that a database needs."""
        database, found = find_inode(self.tables, choice.lost.inode), {}
        for ending, log in self._meanings.companions(name).items():
            versions = trash.of_name(self.tables, source.number, log)[-1:]
            if (
                database
                and versions
                and is_needed(ending, versions[0][1], choice.lost, database.mtime_ns)
            ):
                found[log] = versions
        return found

    def _is_due(
        self, step: RestoreStep, scope: Scope, name: bytes, choice: Choice, present: Inode | None
    ) -> bool:
        """Whether a command has to bring the name back. Notes what else becomes of it."""
        kept = find_inode(self.tables, choice.lost.inode)
        if kept is None:
            shown = b"" if name == records.MANY else name
            if present is None or not scope.removed_only:
                self.missing.append(Missing(shown, Why.EVICTED))
            return False
        if present is None or present.number == kept.number:
            return present is None and not self._leaves_in_doubt(scope, name, choice)
        if _is_directory(kept) and _is_directory(present) and _rights(kept) == _rights(present):
            moment_ns = scope.moment_of(choice.id, choice.lost)
            since_ns = moment_ns or trees.began_ns(self.tables, choice.lost)
            tree = tuple(Restored(choice.lost.lost_ns, 0, since_ns, choice.id))
            self.following.append(RestoreStep(present.number, name, tree, source=kept.number))
            return False
        if _is_directory(kept) or _is_directory(present) or not scope.since_ns:
            self.missing.append(Missing(name, Why.REFUSED, errno.EEXIST))
            return False
        return not scope.removed_only and not self._leaves_in_doubt(scope, name, choice)

    def _leaves_in_doubt(self, scope: Scope, name: bytes, choice: Choice) -> bool:
        """Whether a file stays in the trash for lack of its folder's key. Notes that."""
        if scope.in_tree(choice.id, choice.lost):
            return False
        if is_left := self._meanings.is_in_doubt(name, choice.lost):
            self.missing.append(Missing(name, Why.LEFT, errno.ENOKEY))
        return is_left

    def _check_days(self, directory: Inode, tree: Restored) -> None:
        kept_ns = trash.days_of(self.tables, directory.number) * trash.DAY_NS
        if directory.next_cookie > FIRST_COOKIE and self.now_ns - tree.lost_ns >= kept_ns:
            self.missing.append(Missing(b"", Why.NOT_KEPT))

    def _note_if_left(self, scope: Scope, name: bytes, versions: list[Found]) -> None:
        """Report a name that stays in the trash, if the user may expect it back."""
        lost = versions[-1][1] if versions else None
        if lost is None or lost.how != How.REMOVED or lost.note:
            return
        if scope.is_since(lost) and self._meanings.is_transient(name, lost):
            was_there = any(
                self._born_ns(one.inode) <= scope.since_ns
                for _, one in versions
                if scope.is_since(one) and not one.note
            )
            self.missing.append(Missing(name, Why.LEFT if was_there else Why.PASSED))
        elif (
            scope.tree and not scope.since_ns and 0 < scope.tree.since_ns - lost.lost_ns <= PART_NS
        ):
            self.before_ns.append(lost.lost_ns)

    def _may_see(self, lost: Lost) -> bool:
        is_within = lost.lost_ns >= self.asked.earliest_ns and self._sight.includes(lost)
        return is_within and may_see(self.tables, lost, self.asked.caller)

    def _is_closed(self, holder: int, name: bytes, choice: Choice) -> bool:
        found = choice.id, choice.lost
        return has_been_closed(self.tables, self.asked.caller, holder, name, found)

    def _born_ns(self, number: int) -> int:
        inode = find_inode(self.tables, number)
        return 0 if inode is None else inode.btime_ns

    # -- the names that it has

    def _plan_entries(
        self, step: RestoreStep, directory: Inode, scope: Scope
    ) -> tuple[list[Restoring], RestoreStep | None]:
        if not may(directory, self.asked.caller, EXECUTE if step.only else READ | EXECUTE):
            return [], None
        if step.only:
            entry = find_inode(self.tables, inode_at(self.tables, directory.number, step.only))
            page = [] if entry is None else [(step.only, entry)]
        else:
            page = entries(self.tables, directory.number, step.after, AT_ONCE)
        emptied = ((name, trash.of_name(self.tables, one.number, b"")) for name, one in page)
        if not scope.removed_only and (unknown := self._to_explain(scope, emptied)):
            return [], replace(step, to_explain=unknown)
        wanted = dict[int, list[Restoring]]()  # a file may have several of these names
        for name, inode in page:
            if _is_directory(inode):
                self._descend(step, scope, name, inode)
            elif scope.since_ns and not scope.removed_only:
                wanted[inode.number] = self._earlier_contents(directory, name, inode)
        commands = [one for some in wanted.values() for one in some]
        return commands, replace(step, after=page[-1][0]) if len(page) == AT_ONCE else None

    def _descend(self, step: RestoreStep, scope: Scope, name: bytes, inode: Inode) -> None:
        """Go on in a directory that is a part of the restore."""
        tree = trees.restored(self.tables, inode.number)
        if tree is not None and not self._is_part(step, scope, tree):
            tree = None
        if tree is not None and step.only and tree.lost_ns - tree.since_ns > PART_NS:
            self.missing.append(Missing(name, Why.SLOW))
        if (tree is not None or scope.since_ns) and not name.startswith(trash.HIDDEN):
            self.following.append(RestoreStep(inode.number, name, tuple(tree or ())))

    def _is_part(self, step: RestoreStep, scope: Scope, tree: Restored) -> bool:
        """Whether a restored directory was removed with this tree, or since that time."""
        if step.only and not scope.since_ns:
            return self.now_ns <= tree.ends_ns
        removal = Lost(How.REMOVED, 0, tree.lost_ns, 0, 0, 0, 0)
        return scope.in_tree(tree.until_id, removal) or scope.is_since(removal)

    def _earlier_contents(self, directory: Inode, name: bytes, file: Inode) -> list[Restoring]:
        versions = trash.of_name(self.tables, file.number, b"", notes=True)
        shown = [one for one in versions if self._may_see(one[1])]
        scope = Scope(None, self.asked.since_ns)
        choice = choose(scope, self._lasting(scope, name, shown), True, self._born_ns)
        if choice is None:
            return []
        if choice.lost.note:
            self.missing.append(Missing(name, Why.EVICTED))
            return []
        if self._is_closed(file.number, b"", choice):
            self.missing.append(Missing(name, Why.REFUSED, errno.EACCES))
            return []
        if self._leaves_in_doubt(scope, name, choice):
            return []
        self.missing += [Missing(name, Why.THINNED)] * (not choice.is_exact)
        command = RestoreName(
            directory=file.number,
            name=b"",
            id=choice.id,
            to_directory=directory.number,
            to_name=name,
            caller=self.asked.caller,
            replaces=True,
            keep=Keep.ALONE,
            in_place=True,
        )
        return [(choice.lost, replace(command, covers_ns=choice.covers_ns))]


def _time_before(directory: Inode, scope: Scope, page: trash.Page) -> int:
    """Return the mtime that a restored directory had before its removal began; 0 for any other.

    The first removal has recorded it, and may be on any page. All other times are of the removal.
    """
    if scope.tree is None:
        return 0
    since_ns, now_ns = scope.tree.since_ns, directory.ctime_ns
    found = (one for _, versions in page for one in versions if scope.in_tree(*one))
    times = [directory.mtime_ns, *(lost.directory_ns for _, lost in sorted(found)[:1])]
    return min(times, key=lambda time_ns: (since_ns <= time_ns <= now_ns, time_ns))


def may_see(tables: Tables, lost: Lost, caller: Credentials) -> bool:
    """A version from another directory was perhaps closed to those who read this one."""
    if lost.origin != records.Origin.OTHER_DIRECTORY or caller.uid in (0, lost.uid):
        return True
    inode = find_inode(tables, lost.inode)
    return inode is not None and inode.uid == caller.uid


def entries(tables: Tables, directory: int, after: bytes, limit: int) -> list[tuple[bytes, Inode]]:
    """Return up to `limit` names of a directory that follow that one, with their inodes."""
    start, end = range_of(directory)
    rows = tables.scan(DENTRIES, start + after + b"\0", end)
    found = ((at[8:], find_inode(tables, decode_entry(value)[0])) for at, value in rows)
    return list(islice(((name, inode) for name, inode in found if inode is not None), limit))


def inode_at(tables: Tables, directory: int, name: bytes) -> int:
    """Return the inode that has this name; 0 for none."""
    entry = tables.get(DENTRIES, key(directory) + name) if 0 < directory < NUMBER_END else None
    return 0 if entry is None else decode_entry(entry)[0]


def _is_directory(inode: Inode) -> bool:
    return stat.S_ISDIR(inode.mode)


def _rights(directory: Inode) -> tuple[int, int, int, bytes]:
    """Names return to another directory only if the same users may enter it."""
    return directory.mode, directory.uid, directory.gid, directory.acl
