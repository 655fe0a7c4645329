"""The checker accepts what one file system may do with names, and finds what it may not."""

import random
from dataclasses import replace

import pytest

from tests.coherence.checker import violations
from tests.coherence.history import FILE_MODE, NEVER, Act, Call, Contents, History, Stop

A, B, C = range(3)  # mounts
INODES = {"f": 11, "g": 12, "h": 13}


def call(act, mount, began, name="n", *, ended=None, **more) -> Call:
    """It takes one unit of time, unless `ended` says otherwise."""
    return Call(act, mount, f"on {mount}", began, ended or began + 1, name=name, **more)


def create(began, file="f", mount=A, **more) -> Call:
    has_inode = "refusal" not in more and more.get("ended") != NEVER
    return call(Act.CREATE, mount, began, file=file, inode=INODES[file] * has_inode, **more)


def mkdir(began, file="d", mount=A, name="d", **more) -> Call:
    return call(Act.MKDIR, mount, began, name, file=file, **more)


def rmdir(began, mount=B, **more) -> Call:
    return call(Act.RMDIR, mount, began, "d", **more)


def unlink(began, mount=A, **more) -> Call:
    return call(Act.UNLINK, mount, began, **more)


def rename(began, name="n", to="m", file="f", mount=A, **more) -> Call:
    return call(Act.RENAME, mount, began, name, to=to, file=file, **more)


def link(began, mount=A, file="f", **more) -> Call:
    return call(Act.LINK, mount, began, to="m", file=file, **more)


def chmod(began, mode, mount=C, **more) -> Call:
    return call(Act.CHMOD, mount, began, file="f", mode=mode, **more)


def fill(began, file="f", **more) -> Call:
    return call(Act.FILL, A, began, file=file, **more)


def sync(began, **more) -> Call:
    return call(Act.SYNC, A, began, "", **more)


def sees(began, of="f", mount=B, **more) -> Call:
    fields = {"inode": INODES.get(of), "mode": FILE_MODE, "file": Contents.EMPTY, **more}
    return call(Act.LOOK, mount, began, **fields)


def sees_directory(began, inode) -> Call:
    return sees(began, name="d", inode=inode, file=Contents.DIRECTORY)


def misses(began, mount=B, **more) -> Call:
    return call(Act.LOOK, mount, began, refusal="ENOENT", **more)


def lists(began, *entries, mount=B, name="", **more) -> Call:
    """An entry is a name and a file, as in "nf"."""
    pairs = [(entry, INODES[file]) for entry, file in entries]
    return call(Act.LIST, mount, began, name, entries=pairs, **more)


def kinds(calls, losses=None) -> list[str]:
    return [str(found.kind) for found in violations(History(calls, losses=losses or {}))]


TWO = [create(0), create(0, "g", name="t")]
REFUSED = {"refusal": "EEXIST"}
MISSED = {"refusal": "ENOENT"}
FULL = {"refusal": "ENOTEMPTY"}

ALLOWED = {
    "absent, present, absent": [misses(0), create(2), sees(4), unlink(6), misses(8)],
    "either amid a create": [create(0, ended=9), misses(1), sees(3)],
    "either amid a removal": [create(0), unlink(2, ended=9), sees(3), misses(5)],
    "overlapping looks in any order": [create(0, ended=9), sees(1, ended=4), misses(3, C)],
    "times that only touch": [create(0), misses(1)],
    "a winner and a loser": [create(0), create(0, "g", B, **REFUSED)],
    "two winners around a removal": [create(0, ended=9), create(0, "g", B, ended=9), unlink(4, C)],
    "a slow winner takes the later absence": [
        create(0, ended=20),
        create(1, "g", B),
        unlink(3, C),
        sees(22),
    ],
    "either file amid a replacement": [
        *TWO,
        rename(2, "t", "n", "g", ended=9),
        sees(3),
        sees(5, "g"),
    ],
    "a link": [create(0), link(2), sees(4), sees(4, name="m"), unlink(6), sees(8, name="m")],
    "an inode's number is used again": [
        create(0),
        chmod(2, 0o444),
        unlink(4),
        replace(create(6, "g"), inode=INODES["f"]),
        sees(8),
    ],
    "empty amid the fill": [create(0), fill(2, ended=9), sees(3), sees(5, file="f")],
    "either mode amid a chmod": [create(0), chmod(2, 0o444, ended=9), sees(3), sees(5, mode=0o444)],
    "a listing lacks what is made meanwhile": [lists(0, ended=9), create(2), sees(4, mount=C)],
    "a listing has what is removed meanwhile": [create(0), lists(2, "nf", ended=9), unlink(4)],
    "a listing has neither name of a rename": [create(0), lists(2, ended=9), rename(4)],
    "a listing has both names of a rename": [create(0), lists(2, "nf", "mf", ended=9), rename(4)],
    "a listing lacks what is replaced meanwhile": [
        *TWO,
        lists(2, ended=9),
        rename(4, "t", "n", "g"),
    ],
    "a listing repeats what is made again": [
        create(0),
        lists(2, "nf", "ng", ended=9),
        unlink(3),
        create(5, "g"),
    ],
    "a directory with a file stays": [mkdir(0), create(2, name="d/n"), rmdir(4, **FULL)],
    "no file in a removed directory": [mkdir(0), rmdir(2), create(4, name="d/n", **MISSED)],
    "a dead inode before its name is gone": [
        create(0),
        unlink(2, ended=9),
        link(3, C, **MISSED),
        sees(5),
    ],
    "its own mount lags amid a change": [create(0, ended=9), sees(2), misses(4, A)],
    "its own mount lags amid a chmod": [
        create(0),
        chmod(2, 0o444, ended=9),
        sees(3, mode=0o444),
        sees(5, mount=C),
    ],
    "an unfinished create never happens": [create(0, ended=NEVER), misses(5), create(7, "g", B)],
    "an unfinished create happens late": [create(0, ended=NEVER), misses(5), sees(7)],
    "an unfinished removal happens late": [create(0), unlink(2, ended=NEVER), sees(5), misses(7)],
}

FORBIDDEN = {
    "absent after a create": ("old", [create(0), misses(2)]),
    "absent on its own mount": ("old", [create(0), misses(2, A)]),
    "absent after a mkdir": ("old", [mkdir(0), misses(2, name="d")]),
    "absent after a link": ("old", [create(0), link(2), misses(4, name="m")]),
    "absent after a rename": ("old", [create(0), rename(2), misses(4, name="m")]),
    "absent amid a replacement": ("old", [*TWO, rename(2, "t", "n", "g", ended=9), misses(4)]),
    "absent although made again": ("old", [create(0), unlink(2), create(4, "g"), misses(6)]),
    "absent for an unlink": ("old", [create(0), unlink(2, B, **MISSED)]),
    "absent for a rename": ("old", [create(0), rename(2, **MISSED)]),
    "absent for a link": ("old", [create(0), link(2, **MISSED)]),
    "absent for a chmod": ("old", [create(0), chmod(2, 0o444, **MISSED)]),
    "absent as a parent": ("old", [mkdir(0), create(2, name="d/n", **MISSED)]),
    "absent for a listing": ("old", [mkdir(0), lists(2, name="d", **MISSED)]),
    "present after an unlink": ("old", [create(0), unlink(2), sees(4)]),
    "present after a rename": ("old", [create(0), rename(2), sees(4)]),
    "present after an rmdir": ("old", [mkdir(0), rmdir(2), sees_directory(4, 5)]),
    "present for a create": ("old", [create(0), unlink(2), create(4, "g", B, **REFUSED)]),
    "present for a chmod": ("old", [create(0), unlink(2), chmod(4, 0o444)]),
    "present for a link": ("old", [create(0), unlink(2), link(4)]),
    "present as a parent": ("old", [mkdir(0), rmdir(2), create(4, name="d/n")]),
    "present before its create": ("early", [sees(0), create(2)]),
    "present though never made": ("early", [create(0, **REFUSED)]),
    "the replaced file": ("old", [*TWO, rename(2, "t", "n", "g"), sees(4)]),
    "the first mode": ("old", [create(0), chmod(2, 0o444), sees(4)]),
    "an earlier mode": ("old", [create(0), chmod(2, 0o444), chmod(4, 0o644), sees(6, mode=0o444)]),
    "the old mode by another link": (
        "old",
        [create(0), link(2), chmod(4, 0o444), sees(6, name="m")],
    ),
    "a mode that nobody set": ("early", [create(0), sees(2, mode=0o600)]),
    "empty after the fill": ("old", [create(0), fill(2), sees(4)]),
    "another inode": ("wrong", [*TWO, sees(2, "g")]),
    "another file's contents": ("wrong", [*TWO, fill(2), fill(2, "g"), sees(4, file="g")]),
    "a directory for a file": ("wrong", [create(0), sees(2, file=Contents.DIRECTORY)]),
    "two inodes of a directory": ("wrong", [mkdir(0), sees_directory(2, 5), sees_directory(4, 6)]),
    "two winners at once": ("winners", [create(0), create(0, "g", B)]),
    "two winners in turn": ("old", [create(0), create(2, "g", B)]),
    "two winners of mkdir": ("winners", [mkdir(0), mkdir(0, "e", B)]),
    "winners of link and create": ("winners", [create(0), link(2), create(2, "g", B, name="m")]),
    "two winners after a removal": (
        "winners",
        [create(0), unlink(2), create(4, "g"), create(4, "h", B)],
    ),
    "two winners before a removal": ("winners", [create(0), create(0, "g", B), unlink(2)]),
    "two winners of unlink": ("winners", [create(0), unlink(2), unlink(2, B)]),
    "two winners of rename": ("winners", [create(0), rename(2), rename(2, to="o", mount=B)]),
    "rmdir with a file": ("old", [mkdir(0), create(2, name="d/n"), rmdir(4)]),
    "not empty without its file": (
        "old",
        [mkdir(0), create(2, name="d/n"), unlink(4, name="d/n"), rmdir(6, **FULL)],
    ),
    "not empty without any file": ("early", [mkdir(0), rmdir(2, **FULL)]),
    "absent after it was seen": ("backwards", [create(0, ended=9), sees(2), misses(4, C)]),
    "present after it was missed": (
        "backwards",
        [create(0), unlink(2, ended=9), misses(3), sees(5, mount=C)],
    ),
    "an unfinished create is undone": ("backwards", [create(0, ended=NEVER), sees(2), lists(4)]),
    "a listing lacks a name": ("old", [*TWO, lists(2, "tg")]),
    "a listing lacks a name while another moves": (
        "old",
        [*TWO, lists(2, ended=9), rename(4, "t", "m", "g")],
    ),
    "a listing has a removed name": ("old", [create(0), unlink(2), lists(4, "nf")]),
    "a listing repeats a name": ("repeated", [create(0), lists(2, "nf", "nf")]),
    "a listing has an unknown name": ("wrong", [lists(0, "nf")]),
    "a listing has another inode": ("wrong", [create(0), lists(2, "ng")]),
    "two files in the end": (
        "split",
        [
            *TWO,
            create(0, "h", name="u"),
            rename(2, "t", "n", "g"),
            rename(2, "u", "n", "h", B),
            sees(4, "g"),
            sees(4, "h", C),
        ],
    ),
    "two modes in the end": (
        "split",
        [create(0), chmod(2, 0o444), chmod(2, 0o644, A), sees(4, mode=0o444), sees(4, mode=0o644)],
    ),
}

# In these, the mount A is lost at 10.
EXCUSED = {
    "its create is gone": [create(0), sees(2, mount=A), misses(12)],
    "its removal is undone": [create(0, mount=B), unlink(2), sees(12)],
    "its rename is undone": [create(0, mount=B), rename(2), sees(12), misses(12, name="m")],
    "its chmod is undone": [create(0, mount=B), chmod(2, 0o444, A), sees(12)],
    "its file is empty": [create(0), fill(2), sync(4), sees(12)],
    "another wins its name": [create(0), create(0, "g", B, ended=12)],
    "it changes after its sync": [sync(0), create(2), misses(12)],
    "it syncs after its loss": [create(0), sync(11), misses(14)],
    "it refuses what it did": [create(9, ended=12, **REFUSED), sees(14)],
}
NOT_EXCUSED = {
    "absent before the loss": ("old", [create(0), misses(2)]),
    "its synced create is gone": ("old", [create(0), sync(2), misses(12)]),
    "its create was seen": ("split", [create(0), sees(2), misses(12, C)]),
    "its create was refused to another": (
        "split",
        [create(0), create(2, "g", B, **REFUSED), misses(12, C)],
    ),
    "its create comes back": (
        "backwards",
        [create(0), misses(12), misses(12, C), sees(14, mount=A)],
    ),
    "two winners before the loss": ("winners", [create(0), create(0, "g", B)]),
    "it misses another's name": ("old", [create(0, mount=B), misses(12, A)]),
    "the others disagree in the end": ("split", [create(0), sees(12), misses(12, C)]),
}


@pytest.mark.parametrize("case", ALLOWED)
def test_one_file_system_may_answer_so(case: str) -> None:
    assert kinds(ALLOWED[case]) == []


@pytest.mark.parametrize("case", FORBIDDEN)
def test_no_file_system_may_answer_so(case: str) -> None:
    kind, calls = FORBIDDEN[case]
    assert kinds(calls) == [kind]


@pytest.mark.parametrize("case", EXCUSED)
def test_the_loss_of_a_mount_excuses(case: str) -> None:
    assert kinds(EXCUSED[case], {A: 10}) == []
    assert kinds(EXCUSED[case]) != []


@pytest.mark.parametrize("case", NOT_EXCUSED)
def test_the_loss_of_a_mount_does_not_excuse(case: str) -> None:
    kind, calls = NOT_EXCUSED[case]
    assert kinds(calls, {A: 10}) == [kind]


def test_one_stale_answer_accuses_no_right_ones() -> None:
    stale = misses(2)
    [found] = violations(History([create(0), stale, sees(4), sees(6), lists(8, "nf")]))
    assert found.call is stale
    assert found.text == (
        "look n (ENOENT) finds the name n absent, "
        "1000.0 ms after it was with file f by create n of on 0 at 0.0000"
    )


@pytest.mark.seeds(0)
def test_calls_in_one_order_pass_however_wide_their_intervals(seed: int) -> None:
    chance = random.Random(seed)
    for _ in range(100):
        calls, inode, widest = [], 0, chance.choice([0.4, 3, 10])
        for moment in range(1, 40):
            act = chance.choice([Act.CREATE, Act.UNLINK, Act.LOOK])
            fields = {} if inode else dict(MISSED)
            if act is Act.CREATE:
                fields = {"file": str(moment), **(REFUSED if inode else {"inode": moment})}
                inode = inode or moment
            elif act is Act.UNLINK:
                inode = 0
            elif inode:
                fields = {"inode": inode, "mode": FILE_MODE, "file": Contents.EMPTY}
            began, ended = moment - chance.uniform(0, widest), moment + chance.uniform(0, widest)
            if act is not Act.LOOK and chance.random() < 0.05:
                ended, fields = NEVER, {"file": str(moment)}
            calls.append(call(act, moment, began, ended=ended, **fields))
        assert kinds(calls) == []


def test_only_a_mount_that_was_paused_makes_a_name_late() -> None:
    calls, lost = [create(0), misses(12), sees(22)], {A: 10}
    assert violations(History(calls, losses=lost))
    assert not violations(History(calls, losses=lost, stops=[Stop(A, 10, 20)]))
