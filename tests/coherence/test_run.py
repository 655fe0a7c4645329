"""Which scenes and mounts the options of `scripts/coherence` choose."""

import pytest

from tests.coherence.run import NOT_MADE, main, parse, plan
from tests.coherence.scenes import ON_NAMES


@pytest.mark.parametrize("words", [[], ["--faults"]])
def test_the_rotation_has_names_and_pages(words: list[str]) -> None:
    options = parse(words)
    assert {*ON_NAMES, "stores"} <= set(plan(options)[0])
    assert options.old_mounts == 0


def test_old_mounts_are_half_of_all_and_get_no_scenes_of_pages() -> None:
    options = parse(["--old", "HEAD", "--mounts", "6"])
    assert options.old_mounts == 3
    assert set(plan(options)[0]) == {*ON_NAMES, "plain", "lines"}


@pytest.mark.parametrize(
    "words",
    [
        "--old-mounts 1",
        "--old HEAD --old-mounts 0",
        "--old HEAD --old-mounts 5",
        "--old HEAD --directory .",
    ],
)
def test_impossible_old_mounts_are_refused(words: str, capsys: pytest.CaptureFixture) -> None:
    with pytest.raises(SystemExit):
        parse(words.split())
    assert "error: --old" in capsys.readouterr().err


def test_an_unknown_commit_ends_the_run(capsys: pytest.CaptureFixture) -> None:
    assert main(["--old", "no-such-commit"]) == NOT_MADE
    assert "no-such-commit" in capsys.readouterr().err
