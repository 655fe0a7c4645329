"""The checker accepts what one file system may do, and names each thing that it may not."""

from dataclasses import replace

import pytest

from tests.coherence.checker import violations
from tests.coherence.history import NEVER, Act, Call, History, Stop, Way

A, B, C = range(3)  # mounts


def call(act, mount, began, value=None, *, ended=None, **more) -> Call:
    """It takes one unit of time, unless `ended` says otherwise."""
    return Call(act, mount, f"on {mount}", began, ended or began + 1, value=value, **more)


def write(began, version, **more) -> Call:
    return call(Act.WRITE, A, began, version, **more)


def read(began, version, mount=B, **more) -> Call:
    return call(Act.READ, mount, began, version, **{"least": version, "most": version, **more})


def count(mount, began, value, **more) -> Call:
    return call(Act.COUNT, mount, began, value, **more)


def append(began, size, **more) -> Call:
    return call(Act.APPEND, A, began, size, key=1, **more)


def runs(*sizes, key=1) -> list[Call]:
    return [call(Act.RUN, B, 100 + number, size, key=key) for number, size in enumerate(sizes)]


def size(began, least, most=None, mount=B, **more) -> Call:
    return call(Act.SIZE, mount, began, least=least, most=least if most is None else most, **more)


def kinds(calls, **faults) -> str:
    return " ".join(found.kind for found in violations(History(list(calls), **faults)))


def test_what_a_dead_mount_has_left_may_be_there_or_not_but_must_stay_so() -> None:
    unfinished, dead = write(0, 1, ended=NEVER), {"losses": {A: 1}, "deaths": {A: 2}}
    assert kinds([unfinished, read(3, 0), read(5, 0, C)], **dead) == ""
    assert kinds([unfinished, read(3, 1), read(5, 1, C)], **dead) == ""
    assert kinds([unfinished, read(1, 0), read(5, 1, C)], **dead) == ""
    assert kinds([unfinished, read(3, 0), read(5, 1, C)], **dead) == "unsettled"


def test_only_a_program_that_is_alone_must_not_fetch_twice() -> None:
    first, again = read(0, 0, A, has_fetched=True), read(4, 0, A, has_fetched=True)
    assert kinds([first, again]) == "uncached"
    assert kinds([first, read(2, 0), again]) == ""
    assert kinds([first, write(2, 1, key=1), again]) == ""


SHRUNK = [call(Act.RESIZE, A, 0, 900), call(Act.RESIZE, A, 4, 100)]
WITHOUT_FAULTS = {
    "a read after a write": ([write(0, 1), read(2, 1)], ""),
    "an old read": ([write(0, 1), read(2, 0)], "old"),
    "an old part": ([write(0, 1), read(2, 1, least=0)], "old"),
    "another record": ([write(0, 1), read(2, 0, key=1)], ""),
    "a read that begins as the write ends": ([write(0, 1), read(1, 0)], ""),
    "reads during a write": ([write(0, 1, ended=9), read(1, 0), read(3, 1, least=0)], ""),
    "a read before its write": ([read(0, 1), write(2, 1)], "early"),
    "a read goes back": ([write(0, 1, ended=9), read(1, 1), read(3, 0, C)], "backwards"),
    "reads that overlap": ([write(0, 1, ended=9), read(1, 1, ended=4), read(3, 0, C)], ""),
    **{
        f"a copy goes back {where}": (
            [write(0, 1, ended=9, way=Way.COPY), read(1, 1, A), read(3, 0, mount)],
            found,
        )
        for where, mount, found in [("at home", A, ""), ("elsewhere", B, "backwards")]
    },
    "a store shows at home first": (
        [write(0, 1, ended=9, way=Way.PAGES), read(1, 1, A), read(3, 0)],
        "",
    ),
    "a store goes back elsewhere": (
        [write(0, 1, ended=9, way=Way.PAGES), read(1, 1), read(3, 0, C)],
        "backwards",
    ),
    "garbage": ([write(0, 1), read(2, 1, is_garbled=True)], "torn"),
    "a word that is changing": ([write(0, 1, ended=9), read(2, 1, is_garbled=True)], ""),
    "counts": ([count(A, 0, 1), count(B, 2, 2)], ""),
    "a lost update": ([count(A, 0, 1), count(A, 2, 2), count(B, 4, 1), count(A, 6, 2)], "lost"),
    "two hold the lock": ([count(A, 0, 1, ended=5), count(B, 2, 1)], "lost"),
    "a counter jumps": ([count(A, 0, 1), count(B, 2, 3)], "early"),
    "appends": ([append(0, 5), append(2, 7), size(4, 12), *runs(5, 7)], ""),
    "an append in pieces": ([append(0, 5), *runs(2, 3)], "torn"),
    "an append twice": ([append(0, 5), *runs(5, 5)], "torn"),
    "appends out of order": ([append(0, 5), append(2, 7), *runs(7, 5)], "torn"),
    "an append is gone": ([append(0, 5), append(2, 7), *runs(5)], "lost"),
    "the file is empty": ([append(0, 5), *runs(0, key=0)], "lost"),
    "a hole": ([append(0, 5), *runs(5), *runs(3, key=0)], "torn"),
    "an end before an append's": ([append(0, 5), size(2, 4)], "short"),
    "a read that stops before the end": ([append(0, 5), size(2, 4, NEVER)], ""),
    "an end goes back": ([append(0, 5, ended=9), size(1, 4), size(3, 2)], "backwards"),
    "an end beyond all appends": ([append(0, 5), size(2, 6)], "early"),
    "zeros in a growing file": ([append(0, 5, ended=9), size(2, 5, 3)], "torn"),
    "sizes around a truncation": ([*SHRUNK, size(2, 900), size(4, 900, 100), size(6, 100)], ""),
    "zeros beyond the end": ([*SHRUNK, size(6, 900, 100)], "old"),
    "zeros before the end": ([*SHRUNK, size(2, 900, 100)], "short"),
    "a short record": ([call(Act.SHORT, A, 0, 3)], "short"),
    "an error": ([call(Act.ERROR, A, 0)], "error"),
    "an error hides nothing": ([call(Act.ERROR, A, 0), write(0, 1), read(2, 0)], "error old"),
    "a call that hangs": ([call(Act.STUCK, A, 0)], "stuck"),
}
SYNC = call(Act.SYNC, A, 2)
WITH_A_LOST_AT_10 = {
    "an unsynced write is gone": ([write(0, 1), read(11, 0)], ""),
    "it stays": ([write(0, 1), read(11, 1)], ""),
    "it is missed before the loss": ([write(0, 1), read(5, 0)], "old"),
    "a synced write is gone": ([write(0, 1), SYNC, read(11, 0)], "old"),
    "a write after the sync is gone": ([write(0, 1), SYNC, write(4, 2), read(11, 1)], ""),
    "the sync did not return": ([write(0, 1), replace(SYNC, ended=NEVER), read(11, 0)], ""),
    "only its own mount saw it": ([write(0, 1), read(2, 1, A), read(11, 0)], ""),
    "another mount saw it": ([write(0, 1), read(2, 1, C), read(11, 0)], "backwards"),
    "another mount's write is gone": ([call(Act.WRITE, C, 0, 1), read(11, 0)], "old"),
    "an unfinished write shows": ([write(9, 1, ended=NEVER), read(11, 1)], ""),
    "its pread is old": ([call(Act.WRITE, C, 11, 1), read(13, 0, A)], "old"),
    "its update is gone": ([count(B, 0, 1), count(A, 2, 2), count(B, 11, 2)], ""),
    "another's update is gone": ([count(A, 0, 1), count(B, 2, 2), count(C, 11, 2)], "lost"),
    "it fails without its lock": ([count(B, 11, 1), count(A, 13, 1, ended=NEVER)], ""),
    "it succeeds without its lock": ([count(B, 11, 1), count(A, 13, 1)], "lost"),
    "its last appends are cut": ([append(0, 5), append(4, 7), size(11, 8), *runs(5, 3)], ""),
    "an earlier append is cut": ([append(0, 5), append(4, 7), *runs(3, 7)], "torn"),
    "a synced append is cut": ([append(0, 5), SYNC, *runs(3)], "lost"),
    "its truncation is gone": ([*SHRUNK, size(11, 900)], ""),
    "its error": ([call(Act.ERROR, A, 11)], ""),
    "its error before the loss": ([call(Act.ERROR, A, 5)], "error"),
    "another mount's error": ([call(Act.ERROR, B, 11)], "error"),
    "its read fails halfway": ([call(Act.SHORT, A, 11, 4096)], ""),
    "its read finds no data": ([call(Act.SHORT, A, 11, 0)], "short"),
    "its call hangs": ([call(Act.STUCK, A, 11)], "stuck"),
}
WITH_B_STOPPED_FROM_10_TO_20 = {
    "its mapping is old": ([write(11, 1), read(13, 0, way=Way.PAGES)], ""),
    "its mapping stays old": ([write(11, 1), read(21, 0, way=Way.PAGES)], "old"),
    "its mapping was old before": ([write(0, 1), read(2, 0, way=Way.PAGES)], "old"),
    "its pread is old": ([write(11, 1), read(13, 0)], "old"),
    "another's mapping is old": ([write(11, 1), read(13, 0, C, way=Way.PAGES)], "old"),
    "its sendfile ends early": ([append(11, 5), size(13, 0, way=Way.PAGES)], ""),
    "its error": ([call(Act.ERROR, B, 11)], "error"),
}


@pytest.mark.parametrize("case", WITHOUT_FAULTS)
def test_a_history_without_faults(case: str) -> None:
    calls, expected = WITHOUT_FAULTS[case]
    assert kinds(calls) == expected


@pytest.mark.parametrize(("turns", "expected"), [(2, ""), (3, "overtaken overtaken")])
def test_turns_count_only_in_an_undisturbed_history(turns: int, expected: str) -> None:
    others = [call(Act.APPEND, (B, C)[n % 2], 2 * n + 1, 5, key=2 + n) for n in range(2 * turns)]
    calls = [append(0, 5, ended=99), *others]
    assert kinds(calls, is_undisturbed=True) == expected
    assert kinds(calls) == ""


@pytest.mark.parametrize("case", WITH_A_LOST_AT_10)
def test_a_loss_excuses_only_the_errors_and_unsynced_changes_of_its_mount(case: str) -> None:
    calls, expected = WITH_A_LOST_AT_10[case]
    assert kinds(calls, losses={A: 10}) == expected


@pytest.mark.parametrize("case", WITH_B_STOPPED_FROM_10_TO_20)
def test_a_stop_excuses_only_the_pages_of_its_mount(case: str) -> None:
    calls, expected = WITH_B_STOPPED_FROM_10_TO_20[case]
    assert kinds(calls, stops=[Stop(B, 10, 20)]) == expected


@pytest.mark.parametrize(("began", "expected"), [(9, ""), (0, "torn"), (21, "torn")])
def test_only_an_append_at_the_end_of_a_session_may_be_parted(began: int, expected: str) -> None:
    calls = [append(began, 5), *runs(2, 3)]
    assert kinds(calls, stops=[Stop(A, 10, 20)], losses={A: 10}) == expected


def test_a_violation_names_the_program_and_how_old_its_data_was() -> None:
    [found] = violations(History([read(3, 0), write(0, 1)]))
    assert str(found) == "old: on 1 at 3.0000: record 0 has 0 for 1, outdated since 2000.0 ms"
