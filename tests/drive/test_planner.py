"""The planner on two random edits of one tree, with a model of the steps and of both observers."""

import hashlib
import itertools
import sqlite3
from dataclasses import dataclass, field
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from dfs.remote.drive import planner, steps
from dfs.remote.drive.nodes import LOCAL, REMOTE, SIDES, TOP, Local, Pair, Remote, Synced
from dfs.remote.drive.state import State

NAMES = b"a", b"b", b"c"
ROUNDS_MAX = 200


@dataclass(eq=False)
class Thing:
    id: int
    data: int | None  # None: a folder
    version: int = 0
    children: dict[bytes, Thing] = field(default_factory=dict)
    tag: object = field(default_factory=object)  # stands for links and modes; a transfer keeps it

    def walk(self):
        """Yield folder, name and thing of all that is below."""
        for name, child in list(self.children.items()):
            yield self, name, child
            yield from child.walk()

    def shape(self):
        return self.data or {name: child.shape() for name, child in self.children.items()}


class Model:
    def __init__(self, random: Random) -> None:
        self.random, self.numbers = random, itertools.count(100)
        self.tops = Thing(TOP, None), Thing(2, None)
        self.state = State(sqlite3.connect(":memory:"), None)
        self.state.local.reset(Local(TOP, TOP))
        self.state.remote.reset(Remote(2, 2))
        self.state.set_pair(TOP, Pair((TOP, 2), (0, b"")))
        self.sums, self.transfers, self.story = {}, 0, []

    def things(self, side):
        return {thing.id: thing for _, _, thing in self.tops[side].walk()} | {
            self.tops[side].id: self.tops[side]
        }

    def contents(self, side):
        return {thing.data for thing in self.things(side).values()} - {None}

    def edit(self, side) -> None:
        random, top = self.random, self.tops[side]
        folder = random.choice([one for one in self.things(side).values() if one.data is None])
        name, found, what = random.choice(NAMES), list(top.walk()), random.random()
        there = folder.children.get(name)
        if what < 0.5 or not found:
            if there is None or there.data:
                is_folder = there is None and what < 0.25
                new = Thing(next(self.numbers), None if is_folder else next(self.numbers))
                folder.children[name] = new
            return
        above, old, thing = random.choice(found)
        if what < 0.58 and thing.data:
            thing.data, thing.version = next(self.numbers), thing.version + 1
        elif what < 0.7:
            del above.children[old]
        elif folder is thing or any(folder is one for _, _, one in thing.walk()):
            return
        elif there is None or (there.data and thing.data):
            del above.children[old]
            folder.children[name] = thing

    def node(self, side, thing):
        key = 0 if thing.data else thing.id
        if side == REMOTE:
            return Remote(key, thing.id, thing.version)
        sum = hashlib.sha256(b"%d" % thing.data).digest() if thing.data else b""
        return Local(key, thing.id, sum=sum, birth=thing.id)

    def observe(self) -> None:
        for side, tree in enumerate(self.state.trees):
            for folder, name, thing in self.tops[side].walk():
                tree.put((folder.id, name), self.node(side, thing), 0)
            for id, thing in self.things(side).items():
                for name in tree.names(id):
                    if name not in thing.children:
                        tree.put((id, name), None, 0)
            for key in list(tree.detached):
                tree.drop(key)
            for key in list(tree.incomplete):
                tree.set_incomplete(key, False)
            tree.unsure.clear()

    def sync(self) -> None:
        """Carry out some steps of each plan, in any order, until none is left."""
        for _ in range(ROUNDS_MAX):
            self.observe()
            plan = planner.plan(self.state, self.sums, ())
            self.state.set_clean(plan.clean_spots, plan.clean_pairs)
            due = [step for step in plan.steps if not isinstance(step, steps.Wait)]
            self.story.append(([top.shape() for top in self.tops], plan.steps))
            if not due:
                assert not plan.steps, self.story[-1]
                return
            records = [step for step in due if isinstance(step, steps.SetPair)]
            others = [step for step in due if step not in records]
            self.random.shuffle(others)
            for step in records + others[: self.random.randint(1, len(others) + 3)]:
                if step in records or self.is_current(step):
                    self.apply(step)
        pytest.fail(f"planning does not end: {self.story[-3:]}")

    def is_current(self, step) -> bool:
        pairs = self.state.pairs
        places = [at for at in (step.at, getattr(step, "to", step.at)) if at.pair]
        is_paired = getattr(step, "key", 0) in (0, *pairs)
        return is_paired and all(
            at.pair in pairs and pairs[at.pair].keys == at.keys for at in places
        )

    def folder(self, side, at):
        return self.things(side).get(at.keys[side], Thing(0, None))

    def move(self, side, at, to, id) -> bool:
        source, target = self.folder(side, at), self.folder(side, to)
        thing = source.children.get(at.name)
        if thing is None or thing.id != id or not target.id or to.name in target.children:
            return False
        if target is thing or any(target is one for _, _, one in thing.walk()):
            return False
        target.children[to.name] = source.children.pop(at.name)
        return True

    def apply(self, step) -> None:
        state, at = self.state, step.at
        match step:
            case steps.SetPair(pair=None):
                state.forget_pair(step.key)
            case steps.SetPair() | steps.RenewFolder():
                state.set_pair(step.key or state.new_key(), step.pair)
            case steps.Agree():
                state.set_synced(at.spot, None)
                state.set_synced((step.moved_to or at).spot, step.synced)
            case steps.Inherit():
                state.set_note(
                    at.local, replace(state.note(at.local), permissions=step.permissions)
                )
            case steps.Compare():
                thing = self.things(REMOTE)[step.remote.id]
                self.sums[step.remote.version] = self.node(LOCAL, thing).sum
            case steps.Download(is_conflict=True):
                self.apply(steps.KeepBoth(at, step.replaces, None))
                self.copy(replace(step, replaces=None), LOCAL)
            case steps.Upload() | steps.Download():
                self.copy(step, REMOTE if isinstance(step, steps.Upload) else LOCAL)
            case steps.KeepBoth():
                new = replace(at, name=b"conflict %d" % next(self.numbers))
                if self.move(LOCAL, at, new, step.local.inode) and not step.local.key:
                    state.set_synced(at.spot, None)
            case steps.MoveFile():
                if self.move(step.side, at, step.to, step.inode):
                    state.set_synced(step.to.spot, step.synced)
                    state.set_synced(step.home, None)
            case steps.RemoveFile():
                del self.folder(step.side, at).children[at.name]
                state.set_synced(at.spot, None)
            case _:
                self.apply_to_folder(step, self.folder(step.side, at).children)

    def apply_to_folder(self, step, beside) -> None:
        state, at, pair = self.state, step.at, self.state.pairs.get(step.key)
        if isinstance(step, steps.MakeFolder):
            beside.setdefault(at.name, Thing(next(self.numbers), None))
        elif isinstance(step, steps.MoveFolder):
            state.set_pair(step.key, replace(pair, moving=(step.side, step.to.spot)))
            self.move(step.side, at, step.to, pair.keys[step.side])
        elif at.name in beside and not beside[at.name].children:
            del beside[at.name]
            state.forget_pair(step.key)

    def copy(self, step, side) -> None:
        at = step.at
        source, target = self.folder(1 - side, at).children.get(at.name), self.folder(side, at)
        there = target.children.get(at.name)
        if source and target.id and (there and self.node(side, there)) == step.replaces:
            target.children[at.name] = Thing(next(self.numbers), source.data)
            if there:
                target.children[at.name].tag = there.tag
            both = (self.folder(one, at).children[at.name] for one in SIDES)
            self.state.set_synced(at.spot, Synced(*map(self.node, SIDES, both)))
            self.transfers += 1


def synced_model(random: Random) -> Model:
    model = Model(random)
    for _ in range(random.randrange(25)):
        model.edit(LOCAL)
    model.sync()
    model.transfers = 0
    return model


def check_two_edits(random: Random) -> None:
    model = synced_model(random)
    base = model.contents(LOCAL)
    for side in SIDES:
        for _ in range(random.randrange(10)):
            model.edit(side)
    ours, theirs = map(model.contents, SIDES)
    model.sync()
    assert model.tops[LOCAL].shape() == model.tops[REMOTE].shape(), model.story[-1]
    assert ((ours | theirs) - base) | (ours & theirs) <= model.contents(LOCAL)


def check_lone_writer(random: Random) -> None:
    model, side = synced_model(random), random.choice(SIDES)
    for _ in range(random.randrange(14)):
        model.edit(side)
    wanted = model.tops[side].shape()
    model.sync()
    assert [top.shape() for top in model.tops] == [wanted, wanted]


def check_identity(random: Random) -> None:
    """What survives on the side that writes is still the same thing on the other."""
    model, side = synced_model(random), random.choice(SIDES)

    def tags(ours: Thing, theirs: Thing):
        for name, child in ours.children.items():
            yield child, theirs.children[name].tag
            yield from tags(child, theirs.children[name])

    before = dict(tags(model.tops[side], model.tops[1 - side]))
    for _ in range(random.randrange(14)):
        model.edit(side)
    model.sync()
    for thing, tag in tags(model.tops[side], model.tops[1 - side]):
        assert before.get(thing, tag) is tag, model.story


@pytest.mark.parametrize("check", [check_two_edits, check_lone_writer, check_identity])
@settings(max_examples=300, deadline=None, derandomize=True)
@given(st.integers(0, 2**32).map(Random))
def test_planning_ends_with_equal_trees_and_every_edit(check, random) -> None:
    check(random)


@pytest.mark.seeds(0)
@pytest.mark.parametrize("check", [check_two_edits, check_lone_writer, check_identity])
def test_many_seeds(check, seed: int) -> None:
    for number in range(20):
        check(Random(f"{seed}/{number}"))


@pytest.mark.parametrize("side", SIDES)
def test_a_moved_folder_is_one_step_and_nothing_travels(side) -> None:
    model = Model(Random(1))
    inner = Thing(11, None, children={b"f": Thing(12, 1), b"g": Thing(13, 2)})
    model.tops[LOCAL].children[b"a"] = Thing(10, None, children={b"b": inner})
    model.sync()
    top, model.story = model.tops[side], []
    top.children[b"c"] = top.children[b"a"].children.pop(b"b")
    model.sync()
    assert [type(step) for step in model.story[0][1]] == [steps.MoveFolder]
    assert model.transfers == 2
