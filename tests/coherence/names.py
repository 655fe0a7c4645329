"""Programs that change names, and programs that look at them.

They aim at caches: a name is looked at shortly before it changes, and again right afterwards.
Pauses range from a millisecond to a good part of a second, so that they meet every state of a
hand-over. Shared names are replaced by new ones after some dozens of changes, which keeps the
checker fast. A file that is made under a name of its own has that name as its label.
"""

import random
from collections.abc import Sequence
from posixpath import dirname, split
from time import monotonic

from tests.coherence.name_calls import Board, Names
from tests.coherence.programs import Program, shared_numbers
from tests.waiting import pause

SYNCED_SHARE = 0.03  # of the turns
TICK_S = 0.01  # racers start at multiples of this
BURST_SHARE, BURST_MAX = 0.15, 40
TREE_FILES = 24
LISTED_NAMES_PER_S = 8000  # by all watchers together, which bounds the history
SURVEYED_MAX = 200  # names of a directory that are looked at one by one in the end


class Stage:
    """What the programs of a scene have in common."""

    def __init__(self, mounts: int) -> None:
        self.mounts, self.board = mounts, Board()
        self.front = shared_numbers(1)  # says which shared names are in use
        self.made = shared_numbers(mounts)  # by program, how many of its numbered names it has made

    def advance(self, steps_per_name: int) -> int:
        """Count a step, and return the number of the present shared name."""
        self.front[0] += 1
        return int(self.front[0]) // steps_per_name


def _linger(most_s: float) -> None:
    """Pause for a millisecond or more. Each order of magnitude is as likely as the others."""
    pause(0.001 * (most_s / 0.001) ** random.random())


def _sync_sometimes(names: Names) -> None:
    if random.random() < SYNCED_SHARE:
        names.sync()


def lays_out(me: Program, stage: Stage, files: int = 0) -> None:
    """Make the directories `a` and `b`, and so many empty files in `a`."""
    names = Names(me, stage.board)
    for directory in "ab":
        names.mkdir(directory, directory)
    for number in range(files):
        names.create(f"a/{number}", f"a/{number}", is_filled=False)
    names.sync()


def races(me: Program, stage: Stage) -> None:
    """Make or remove the same name at the same moment as the others. A name is made twice."""
    names = Names(me, stage.board)
    names.create(own := f"b/{names.label()}", own)
    for _ in me.turns(0):
        step = int(stage.front[0])
        name, way = f"a/{step // 3}", step // 3 % 4
        if random.random() < 0.5:
            names.stat(name)
        pause(TICK_S - monotonic() % TICK_S)
        if step % 3 == 1:
            (names.rmdir if way == 0 else names.unlink)(name)
        elif way == 0:
            names.mkdir(name, names.label())
        elif way == 1:
            names.link(own, name, own)
        else:
            names.create(name, names.label())
        stage.front[0] = max(stage.front[0], step + 1)
        names.look(name)
        _sync_sometimes(names)


def creates(me: Program, stage: Stage, number: int) -> None:
    """Add names to `a`, singly and in bursts. In between, ask for those of the other programs."""
    names = Names(me, stage.board)
    for _ in me.turns(0):
        for _ in range(random.randrange(BURST_MAX) if random.random() < BURST_SHARE else 1):
            _add(names, f"a/{number}-{stage.made[number]:.0f}")
            stage.made[number] += 1
        for other in random.sample(range(stage.mounts), 2):
            made = int(stage.made[other])
            last, following = f"a/{other}-{made - 1}", f"a/{other}-{made}"
            if made and random.random() < 0.3:
                names.create(last, names.label())  # it must be refused
            elif random.random() < 0.7:
                names.look(last)
                names.stat(following)
        _sync_sometimes(names)
        _linger(0.1)


def _add(names: Names, name: str) -> None:
    """Mostly by a create, but also in each other way."""
    way, file = random.randrange(20), names.label()
    if way == 0:
        names.mkdir(name, file)
    elif way > 3:
        names.create(name, file, is_filled=way % 2 == 0)
    elif names.create(source := f"{'a' if way == 1 else 'b'}/{file}", file):
        (names.link if way == 3 else names.rename)(source, name, file)


def replaces(me: Program, stage: Stage) -> None:
    """Rename new files over a shared name, from the same directory and from another one."""
    names = Names(me, stage.board)
    for _ in me.turns(0):
        shared, file = f"a/shared-{stage.advance(20)}", names.label()
        names.create(source := f"{random.choice('ab')}/{file}", file)
        names.rename(source, shared, file)
        _linger(0.05)
        names.read(shared)
        if random.random() < 0.1:
            names.unlink(shared)
        _sync_sometimes(names)


def moves(me: Program, stage: Stage, number: int) -> None:
    """Offer a file in `a`, race for that of another program, and pass the prize through names."""
    names = Names(me, stage.board)
    for _ in me.turns(0):
        names.create(offer := f"a/{number}-{stage.made[number]:.0f}", offer)
        stage.made[number] += 1
        other = random.randrange(stage.mounts)
        name = file = f"a/{other}-{stage.made[other] - 1:.0f}"
        own = [f"{directory}/{names.label()}" for directory in "aabb"]
        for to in random.sample(own, 3):
            stage.board.post(name, to)
            _linger(0.02)
            if random.random() < 0.7:
                names.rename(name, to, file)
            elif names.link(name, to, file):
                names.unlink(name)
            if not names.look(name := to):
                break
        _sync_sometimes(names)


def nests(me: Program, stage: Stage) -> None:
    """Make and remove a shared directory and a file in it. Move an empty directory, too."""
    names = Names(me, stage.board)
    for turn in me.turns(0):
        directory = f"a/{stage.advance(10)}"
        if random.random() < 0.7:
            names.mkdir(directory, names.label())
        if random.random() < 0.7:
            names.create(f"{directory}/file", names.label())
        _linger(0.03)
        if random.random() < 0.7:
            names.unlink(f"{directory}/file")
        names.rmdir(directory)
        if turn % 4 == 0:
            first, second = (f"{random.choice('ab')}/{names.label()}" for _ in range(2))
            names.mkdir(first, first)
            _linger(0.03)
            names.rename(first, second, first)
            _linger(0.03)
            names.rmdir(second)
        _sync_sometimes(names)


def tends(me: Program, stage: Stage, number: int, makers: Sequence[int]) -> None:
    """Fill a new directory. Then go through one of these makers' in order, as `chmod -R` does."""
    names = Names(me, stage.board)
    for _ in me.turns(0.02, weight=5):
        names.mkdir(tree := f"a/{number}-{stage.made[number]:.0f}", tree)
        for file in _files_of(tree):
            names.create(file, file)
        stage.made[number] += 1
        maker = random.choice([maker for maker in makers if stage.made[maker]] or [number])
        tree = f"a/{maker}-{stage.made[maker] - 1:.0f}"
        for way in ("chmod", random.choice(["stat", "chmod", "move", "move out", "remove"])):
            stage.board.post(*_files_of(tree)[:4])
            _linger(0.1)
            for file in _files_of(tree):
                _tend(names, way, file)
        names.rmdir(tree)
        _sync_sometimes(names)


def _files_of(tree: str) -> list[str]:
    return [f"{tree}/{number}" for number in range(TREE_FILES)]


def _tend(names: Names, way: str, file: str) -> None:
    if way == "stat":
        names.stat(file)
    elif way == "chmod":
        names.chmod(file, file)
    elif way == "remove":
        names.unlink(file)
    else:
        # A name of its own: if two mounts chose the same, the guarantees would allow ESTALE.
        beginning = f"{file}-" if way == "move" else "b/"
        names.rename(file, beginning + names.label(), file)


def scans(me: Program, stage: Stage) -> None:
    """Look at the files of a directory of `tends` in order, so that siblings are fetched ahead."""
    names = Names(me, stage.board)
    for _ in me.turns(0):
        tree, file = split(stage.board.pick())
        if dirname(tree):
            for name in _files_of(tree)[random.choice([0, int(file.partition("-")[0])]) :]:
                names.stat(name)
        _linger(0.1)


def surprises(me: Program, stage: Stage) -> None:
    """Change a new directory a few times, each time after the watchers could cache its names."""
    names = Names(me, stage.board)
    for _ in me.turns(0, weight=5):
        names.mkdir(directory := f"a/{names.label()}", directory)
        one, two, three, new, linked, moved = (f"{directory}/{n}" for n in range(6))
        for file in (one, two, three):
            names.create(file, file)
        changes = [
            (names.create, new, new),
            (names.chmod, one, one),
            (names.link, one, linked, one),
            (names.rename, two, random.choice([moved, three]), two),
            (names.unlink, three),
        ]
        for change, *arguments in random.sample(changes, len(changes)):
            stage.board.post(*arguments)
            pause(0.01)
            _linger(0.4)
            change(*arguments)
        _sync_sometimes(names)


def watches(me: Program, stage: Stage, naps: bool) -> None:
    """Look at the board's names, and list their directories. Naps leave those to their owners."""
    names, listed_until = Names(me, stage.board), 0.0
    for _ in me.turns(0.004):
        names.look_around(3)
        if monotonic() > listed_until and random.random() < 0.1:
            entries = names.listing(dirname(stage.board.pick()))
            listed_until = monotonic() + len(entries) * stage.mounts / LISTED_NAMES_PER_S
        if naps and int(monotonic() * 2) % 2:  # all at the same time
            pause(0.5 - monotonic() % 0.5)
    names.look_around(100)


def surveys(me: Program, stage: Stage) -> None:
    """Look at everything, wait until all mounts have done so, and look again.

    So each mount's view follows that of each other one, and no difference can be a late change.
    """
    names = Names(me, stage.board)
    _survey(names, "")
    next(me.turns(0), None)
    names.look_around(100)  # removed names are in no listing
    _survey(names, "")


def _survey(names: Names, directory: str) -> None:
    entries = names.listing(directory)
    for name in sorted(entries)[:: 1 + len(entries) // SURVEYED_MAX]:
        names.look(name)
    for name, is_directory in entries.items():
        if is_directory:
            _survey(names, name)
