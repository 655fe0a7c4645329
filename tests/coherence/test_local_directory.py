"""The scenes find nothing on a local file system, and do find it when mounts are incoherent."""

import shutil
from pathlib import Path

import pytest

from tests.coherence import programs
from tests.coherence.checker import Kind, violations
from tests.coherence.history import CHANGES, NEVER, Act, History
from tests.coherence.programs import Job, Limits, Place, Program
from tests.coherence.scenes import ALL_SCENES, SCENES, play
from tests.waiting import pause

BRIEFLY = Limits(turns=5)


@pytest.mark.parametrize("name", ALL_SCENES)
@pytest.mark.long_except("sqlite", "races", "creates")
def test_a_scene_passes_in_one_directory(name: str, tmp_path: Path) -> None:
    places = [Place(mount, tmp_path) for mount in range(2)]
    calls = play(ALL_SCENES[name](places), BRIEFLY, lambda: places)
    assert [str(found) for found in violations(History(calls))] == []
    assert any(call.act in CHANGES for call in calls)


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("watchers", Kind.OLD),
        ("locks", Kind.LOST),
        ("appends", Kind.LOST),
        ("shrinks", Kind.OLD),
        ("sqlite", Kind.LOST),
        ("races", Kind.OLD),
        ("creates", Kind.WRONG),
        ("renames", Kind.OLD),
        ("calm", Kind.OLD),
    ],
)
@pytest.mark.long_except("watchers-old", "sqlite-lost", "creates-wrong")
def test_a_scene_fails_in_two_copies_of_a_directory(name: str, kind: Kind, tmp_path: Path) -> None:
    places = [Place(mount, tmp_path / str(mount)) for mount in range(2)]
    places[0].directory.mkdir()
    scene = SCENES[name](places)
    calls = programs.run(scene.before, BRIEFLY)
    shutil.copytree(places[0].directory, places[1].directory)
    scene.before = []
    calls += play(scene, BRIEFLY, lambda: places)
    assert kind in {found.kind for found in violations(History(calls))}


def test_a_program_that_hangs_is_reported_with_its_unfinished_change(tmp_path: Path) -> None:
    def hangs(me: Program) -> None:
        with me.calling(Act.WRITE, value=1):
            pause(600)

    told = []
    calls = programs.run([Job(hangs, Place(0, tmp_path))], Limits(stuck_s=1), on_stuck=told.extend)
    assert [(call.act, call.ended == NEVER) for call in calls] == [
        (Act.WRITE, True),
        (Act.STUCK, False),
    ]
    assert told == [calls[0].program]
