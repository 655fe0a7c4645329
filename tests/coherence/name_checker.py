"""Finds the calls on names that one file system could not have answered so.

Each name is a register of `tests.coherence.registers`, and so are each file's mode and contents.
This module says what a call tells about them. It does not compare the moments at which the two
names of one rename change. It excuses only this:
- A change that did not return, or failed with an error such as EIO, may take effect at any time.
  So may one that a mount refuses after its loss.
- A lost mount's changes may be gone, unless it synced before or another mount has seen them.
  If it was only paused, they may take effect later, or be saved in a rescue folder.
- A listing is not atomic. It may repeat a name that is made meanwhile, and lack one that a rename
  replaces meanwhile.
- Until a change returns, other programs of its own mount may see the old name or mode.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace
from posixpath import dirname, join

from dfs.client.replay.rescue import PREFIX
from tests.coherence.findings import Kind, Violation
from tests.coherence.history import FILE_MODE, NAME_CHANGES, NEVER, Act, Call, Contents, History
from tests.coherence.registers import Fact, Register

ABSENT, PRESENT = "absent", "present"
_ONLY_ABSENT = frozenset([ABSENT])
_NAMING = (Act.CREATE, Act.MKDIR, Act.LINK, Act.RENAME)


def name_violations(history: History) -> Iterator[Violation]:
    return _Checker(history).violations()


class _Checker:
    def __init__(self, history: History) -> None:
        self._losses = history.losses
        self._returns = {  # by a mount that has outlived its session, the end of its last pause
            stop.mount: stop.ended
            for stop in history.stops
            if stop.mount in history.losses and stop.ended != NEVER
        }
        self._calls = sorted(history.calls, key=lambda call: call.began)
        self._registers: dict[tuple[str, str], Register] = {}
        self._found: list[Violation] = []
        self._synced: dict[int, float] = {}  # by mount, when its last sync before a loss began
        self._makers: dict[str, Call] = {}  # by file
        self._inodes: dict[str, int] = {}  # by file, where known
        self._namings: dict[str, list[Call]] = defaultdict(list)  # calls that may have made a name
        self._children: dict[str, set[str]] = defaultdict(set)
        for call in self._calls:
            self._index(call)

    def _index(self, call: Call) -> None:
        if call.act is Act.SYNC and call.ended < self._loss(call):
            self._synced[call.mount] = call.began
        if call.act in _NAMING and (not call.refusal or self._is_unknown(call)):
            name = call.to or call.name
            self._namings[name].append(call)
            self._children[dirname(name)].add(name)
            if call.act in (Act.CREATE, Act.MKDIR):
                self._makers[call.file] = call
                if call.inode:
                    self._inodes[call.file] = call.inode

    def violations(self) -> Iterator[Violation]:
        for call in self._calls:
            if call.act in NAME_CHANGES:
                self._note_change(call)
            elif call.act is Act.LOOK:
                self._note_look(call)
            elif call.act is Act.LIST:
                self._note_listing(call)
        yield from self._found
        for register in self._registers.values():
            yield from register.violations(self._losses.values())

    # -- what faults excuse

    def _loss(self, call: Call) -> float:
        return self._losses.get(call.mount, NEVER)

    def _is_unknown(self, change: Call) -> bool:
        return change.ended == NEVER or (
            bool(change.refusal) and change.ended >= self._loss(change)
        )

    def _holds_until(self, call: Call) -> float:
        """The sync of a directory covers all earlier changes of its mount, but no contents."""
        is_covered = call.act in NAME_CHANGES and call.act is not Act.FILL and not call.refusal
        is_synced = is_covered and call.ended <= self._synced.get(call.mount, -NEVER)
        return NEVER if is_synced else self._loss(call)

    def _may_be_replayed(self, change: Call) -> bool:
        is_earlier = change.began <= self._returns.get(change.mount, -NEVER)
        return is_earlier and self._holds_until(change) != NEVER

    def _may_overlap(self, change: Call, listing: Call) -> bool:
        """On a lost mount, the undoing of a change may overlap, too."""
        is_undone = change.mount == listing.mount and self._holds_until(change) <= listing.ended
        is_open = is_undone or self._is_unknown(change) or change.ended >= listing.began
        is_open |= self._may_be_replayed(change) and self._loss(change) <= listing.ended
        return is_open and change.began <= listing.ended

    # -- registers

    def _register(self, subject: str, key: str, first: str) -> Register:
        if (subject, key) not in self._registers:
            self._registers[subject, key] = Register(f"the {subject} {key}", first)
        return self._registers[subject, key]

    def _name(self, name: str) -> Register:
        return self._register("name", name, ABSENT)

    def _mode(self, file: str) -> Register:
        return self._register("mode of", file, f"{FILE_MODE:o}")

    def _contents(self, file: str) -> Register:
        return self._register("file", file, "empty")

    def _fact(self, call: Call, values: Iterable[str]) -> Fact:
        ended = NEVER if call.act in NAME_CHANGES and self._is_unknown(call) else call.ended
        return Fact(call, frozenset(values), call.began, ended, self._holds_until(call))

    def _any_file(self, name: str) -> list[str]:
        """The values of a name that exists."""
        return [_leads_to(naming.file) for naming in self._namings[name]] or [PRESENT]

    def _saw_absent(self, call: Call, name: str, *, is_proof: bool = True) -> None:
        namings = self._namings[name]
        if namings and namings[0].began <= call.ended:  # otherwise it is right, and proves nothing
            fact = self._fact(call, _ONLY_ABSENT)
            self._name(name).looks.append(fact if is_proof else replace(fact, until=-NEVER))

    def _saw_present(self, call: Call, name: str) -> None:
        if name:  # otherwise it is the scene's directory
            self._name(name).looks.append(self._fact(call, self._any_file(name)))

    # -- changes

    def _note_change(self, call: Call) -> None:
        if self._is_unknown(call):
            self._note_effects(call)
        elif call.refusal:
            self._note_refusal(call)
        else:
            self._note_effects(call)
            self._note_conditions(call)
            if self._may_be_replayed(call):
                self._note_effects(replace(call, began=self._loss(call), ended=NEVER))

    def _note_effects(self, call: Call) -> None:
        if call.act in _NAMING:
            made = self._fact(call, [_leads_to(call.file)])
            self._name(call.to or call.name).changes.append(made)
        if call.act in (Act.RENAME, Act.UNLINK, Act.RMDIR):
            self._name(call.name).changes.append(self._fact(call, _ONLY_ABSENT))
        if call.act is Act.CHMOD:
            self._mode(call.file).changes.append(self._fact(call, [f"{call.mode:o}"]))
        if call.act is Act.FILL:
            self._contents(call.file).changes.append(self._fact(call, ["filled"]))

    def _note_conditions(self, call: Call) -> None:
        """What must have held, since the call succeeded."""
        if call.act in (Act.CREATE, Act.MKDIR, Act.LINK):
            self._name(call.to or call.name).claims.append(self._fact(call, _ONLY_ABSENT))
        if call.act in (Act.RENAME, Act.UNLINK, Act.RMDIR):
            self._name(call.name).claims.append(self._fact(call, self._any_file(call.name)))
        if call.act in (Act.LINK, Act.CHMOD):
            self._saw_present(call, call.name)
        if call.act in _NAMING:
            self._saw_present(call, dirname(call.to or call.name))
        if call.act is Act.RMDIR:
            for child in self._children[call.name]:
                self._saw_absent(call, child)

    def _note_refusal(self, call: Call) -> None:
        if call.refusal == "EEXIST":
            self._saw_present(call, call.to or call.name)
        elif call.refusal == "ENOTEMPTY":
            self._saw_present(call, call.name)
            children = self._children[call.name] or [join(call.name, "*")]
            if len(children) == 1 and not self._returns:
                self._saw_present(call, *children)
        elif call.act in (Act.CREATE, Act.MKDIR, Act.LINK):
            # Linux refuses these once the inode is dead, a moment before stat misses its name.
            gone = call.name if call.act is Act.LINK else dirname(call.name)
            self._saw_absent(call, gone, is_proof=False)
        else:
            self._saw_absent(call, call.name)

    # -- looks

    def _note_look(self, call: Call) -> None:
        if call.refusal:
            self._saw_absent(call, call.name)
            return
        files = self._saw_inode(call, call.name, call.inode)
        if len(files) == 1 and call.file != Contents.DIRECTORY:
            [file] = files
            self._mode(file).looks.append(self._fact(call, [f"{call.mode:o}"]))
            contents = "empty" if call.file == Contents.EMPTY else "filled"
            self._contents(file).looks.append(self._fact(call, [contents]))

    def _saw_inode(self, call: Call, name: str, inode: int) -> set[str]:
        """Returns the files that it may be. Local file systems use an inode's number again."""
        files = {
            naming.file
            for naming in self._namings[name]
            if self._inodes.get(naming.file, inode) == inode and self._fits(call, naming.file)
        }
        if not files:
            what = f"inode {inode} {call.file}".rstrip()
            text = f"{call.act} finds {what} behind {name}, where nobody has put that"
            self._found.append(Violation(Kind.WRONG, call, text))
            return files
        self._name(name).looks.append(self._fact(call, map(_leads_to, files)))
        if len(files) == 1 and self._loss(call) == NEVER:
            self._inodes.setdefault(*files, inode)  # mkdir does not tell it
        return files

    def _fits(self, look: Call, file: str) -> bool:
        if look.act is Act.LIST:
            return True
        if file in self._makers and self._makers[file].act is Act.MKDIR:
            return look.file == Contents.DIRECTORY
        return look.file in (file, Contents.EMPTY, Contents.UNREAD)

    def _note_listing(self, call: Call) -> None:
        if call.refusal:
            self._saw_absent(call, call.name)
            return
        self._saw_present(call, call.name)
        counts = Counter[str]()
        for entry, inode in call.entries:
            if self._returns and entry.startswith(PREFIX):
                continue
            counts[name := join(call.name, entry)] += 1
            self._saw_inode(call, name, inode)
        for name, count in counts.items():
            if count > 1 and not any(self._may_overlap(n, call) for n in self._namings[name]):
                text = f"the listing has {name} {count} times"
                self._found.append(Violation(Kind.REPEATED, call, text))
        for name in self._children[call.name] - counts.keys():
            if not self._may_be_replaced(name, call):
                self._saw_absent(call, name)

    def _may_be_replaced(self, name: str, listing: Call) -> bool:
        namings = self._namings[name]
        renames = (naming for naming in namings if naming.act is Act.RENAME)
        return len(namings) > 1 and any(self._may_overlap(rename, listing) for rename in renames)


def _leads_to(file: str) -> str:
    return f"with file {file}"
