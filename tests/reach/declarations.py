"""What a command or route can declare about a boundary below its path, and how that is tried.

A probe gets a `Tree`, makes the call on its top, and returns a function that says whether the call
has reached a part. The plain part shows whether it has looked below the top at all.
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from enum import StrEnum

from tests.reach.site import BOUNDARIES, ENCRYPTED, PATIENCE_S, UNIT_BYTES, Answer, Part, Site, Tree
from tests.waiting import until


class Behaviour(StrEnum):
    """The values are the words of the manual's table."""

    COVERS = "covers"
    EMPTIES = "empties"  # it removes the files, and fails with the name of the directory that stays
    NAMES = "names"  # it leaves the part out, and says so
    REFUSES = "refuses"  # it fails, and reaches no part
    SKIPS = "skips"  # without a word, which is right only for a folder that no server can read
    SHALLOW = "shallow"  # it reaches nothing below the path


COVERS, EMPTIES, NAMES, REFUSES, SKIPS, SHALLOW = Behaviour
Reached = Callable[[Part], bool]
Probe = Callable[[Tree], Reached]


@dataclass(frozen=True)
class Declaration:
    """`name` is a command or route, and after a colon perhaps one of its forms.

    Probes that only read share one tree, and are cheap. The others need a tree each, so they are
    `long` unless they are `usual`. `also` are further entries that the probe goes through.
    """

    name: str
    probe: Probe
    behaviours: dict[str, Behaviour]
    only_reads: bool = False
    usual: bool = False
    by_gateway: bool = False
    also: tuple[str, ...] = ()

    @property
    def entries(self) -> tuple[str, ...]:
        return self.name.partition(": ")[0], *self.also

    @property
    def id(self) -> str:
        return self.name + " (by gateway)" * self.by_gateway


@dataclass
class Table:
    rows: list[Declaration] = field(default_factory=list)

    def declare(
        self,
        name: str,
        usually: Behaviour = COVERS,
        *,
        only_reads: bool = False,
        usual: bool = False,
        also_by_gateway: bool = False,
        also: tuple[str, ...] = (),
        **exceptions: Behaviour,
    ) -> Callable[[Probe], Probe]:
        """Decorator of a probe. `exceptions` are named by the kind of boundary."""
        assert exceptions.keys() <= set(BOUNDARIES), exceptions

        def add(probe: Probe) -> Probe:
            behaviours = dict.fromkeys(BOUNDARIES, usually) | exceptions
            row = Declaration(name, probe, behaviours, only_reads, usual, also=also)
            self.rows.append(row)
            if also_by_gateway:
                self.rows.append(replace(row, by_gateway=True, usual=False))
            return probe

        return add

    def shallow(
        self, name: str, code: int, call: Callable[[Tree], Answer], *, only_reads: bool = True
    ) -> None:
        """Declare a call that ends with this exit code or status, and neither shows nor changes
        anything that lies deeper than the entries of its directory."""

        def probe(tree: Tree) -> Reached:
            before = {part.kind: _state(part) for part in tree.parts}
            answer = call(tree)
            assert answer.code == code, answer.text
            tree.answer = replace(answer, has_failed=False)
            return lambda part: part.name in answer.text or _state(part) != before[part.kind]

        self.declare(name, SHALLOW, only_reads=only_reads)(probe)


def _state(part: Part) -> object:
    return [(one.st_ino, one.st_ctime_ns) for one in (part.file.stat(), part.file.parent.stat())]


def observe(row: Declaration, site: Site, shared: Tree) -> tuple[dict[str, str], list[str]]:
    """Return what the probe does at each boundary, and the answers.

    A refusal would hide what happens at the other boundaries, so each gets a tree of its own.
    """
    refused = [kind for kind in BOUNDARIES if row.behaviours[kind] is REFUSES]
    others = [kind for kind in BOUNDARIES if kind not in refused]
    seen, answers = {}, []
    for kinds in filter(None, (others, *([kind] for kind in refused))):
        tree = shared if row.only_reads and not refused else Tree(site, kinds)
        tree.answer, tree.variables = None, {}
        if row.by_gateway:
            tree.use_gateway()
        has_reached = row.probe(tree)
        plain, *parts = tree.parts
        looks_below = has_reached(plain)
        seen |= {one.kind: _behaviour(one, has_reached(one), looks_below) for one in parts}
        answers.append(f"{tree.answer.code}: {tree.answer.text[:2000]}")
    return seen, answers


def _behaviour(part: Part, is_reached: bool, looks_below: bool) -> str:
    answer = part.tree.answer
    if not looks_below:
        return "reaches only this" if is_reached else REFUSES if answer.has_failed else SHALLOW
    if not is_reached:
        is_named = part.name in answer.text or f"{part.kind} folder" in answer.text
        return NAMES if is_named else SKIPS
    return EMPTIES if answer.has_failed and part.name in answer.text else COVERS


# -- what many probes return


def listed(answer: Answer) -> Reached:
    return lambda part: part.file_name in answer.text


def counted(total_bytes: int) -> Reached:
    assert total_bytes % UNIT_BYTES == 0, total_bytes
    return lambda part: bool(total_bytes // UNIT_BYTES & part.size_bytes // UNIT_BYTES)


def copied(tree: Tree) -> Reached:
    """The tree is in `beside`, under its own name."""
    return lambda part: part.is_in(tree.site.on_mount(tree.beside) / tree.name)


def moved(tree: Tree) -> Reached:
    return lambda part: copied(tree)(part) and removed(part)


def removed(part: Part) -> bool:
    return not part.file.exists()


def is_back(part: Part) -> bool:
    return part.is_in(part.tree.site.on_mount(part.tree.top))


# -- what many probes do first


def remove_files(tree: Tree) -> None:
    """Put each part's file into the trash. Only a gateway's removal keeps so young a file."""
    for part in tree.parts:
        tree.site.http("DELETE", f"content{part.path}").good()


def is_in_trash(part: Part) -> bool:
    return part.file_name in part.tree.site.dfs("trash", "list", part.folder).good().text


def until_indexed(tree: Tree) -> None:
    def is_indexed() -> bool:
        found = listed(tree.site.http("GET", f"search?q=file&under={tree.id}"))
        return all(found(part) for part in tree.parts if part.kind != ENCRYPTED)

    until(is_indexed, PATIENCE_S)


def take_snapshot(tree: Tree) -> str:
    tree.site.dfs("snapshot", "create", tree.name).good()
    return tree.name


def overwrite_files(tree: Tree, size_bytes: int = 10) -> None:
    for part in tree.parts:
        part.file.write_bytes(part.path.encode().ljust(size_bytes, b"x"))
    tree.commit()
