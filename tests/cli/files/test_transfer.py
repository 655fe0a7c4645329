"""Copying: nothing half-done under a final name, whatever ends the copy."""

import errno
import os
import tempfile
from pathlib import Path

import pytest
import trio
import trio.testing

from dfs.cli.files.copy_options import CopyOptions
from dfs.cli.files.local_side import LocalSide
from dfs.cli.files.transfer import Transfer
from dfs.cli.outcome import Outcome
from dfs.cli.progress import Silent
from dfs.runtime import Buffer
from dfs.runtime.real import RealEnv


class Breaking:
    """A source that gives a block and then fails, or never ends."""

    def __init__(self, error: OSError | None) -> None:
        self._error, self._given = error, False

    async def read(self, length_bytes: int) -> Buffer:
        if self._given:
            if self._error is not None:
                raise self._error
            await trio.sleep_forever()
        self._given = True
        return b"x" * length_bytes

    async def skip_hole(self) -> int:
        return 0

    async def close(self) -> None:
        pass


def local_transfer(copy_options: CopyOptions) -> tuple[Transfer, Outcome]:
    """From this machine to this machine, as if the two were apart."""
    outcome = Outcome()
    sides = LocalSide(RealEnv("test")), LocalSide(RealEnv("test"))
    return Transfer(*sides, copy_options, Silent(), outcome), outcome


def test_a_failed_copy_leaves_the_old_file_and_no_other(tmp_path: Path) -> None:
    target = tmp_path / "file"
    target.write_text("old")
    source = Breaking(OSError(errno.EIO, "broken"))
    with pytest.raises(OSError, match="broken"):
        trio.run(local_transfer(CopyOptions())[0].pour, source, os.fsencode(target), 0o644, None)
    assert target.read_text() == "old"
    assert os.listdir(tmp_path) == ["file"]


def test_a_cancelled_copy_leaves_nothing(tmp_path: Path) -> None:
    async def cancelled() -> None:
        with trio.CancelScope() as scope:
            async with trio.open_nursery() as nursery:
                path = os.fsencode(tmp_path / "file")
                copying, _ = local_transfer(CopyOptions())
                nursery.start_soon(copying.pour, Breaking(None), path, 0o644, None)
                await trio.testing.wait_all_tasks_blocked()
                while not os.listdir(tmp_path):
                    await trio.lowlevel.checkpoint()
                scope.cancel()

    trio.run(cancelled)
    assert os.listdir(tmp_path) == []


def test_a_file_that_fails_does_not_stop_the_others(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    origin, goal = tmp_path / "origin", tmp_path / "goal"
    origin.mkdir()
    for number in range(20):
        (origin / str(number)).write_text(str(number))
    (goal / "7").mkdir(parents=True)
    copying, outcome = local_transfer(CopyOptions(recursive=True))
    trio.run(copying.copy_all, [os.fsencode(origin) + b"/."], os.fsencode(goal))
    assert outcome.failed == 1
    assert "7: Is a directory" in capsys.readouterr().err
    assert {p.name for p in goal.iterdir() if p.is_file()} == {
        str(number) for number in range(20) if number != 7
    }
    assert outcome.exit_code() == 4


def test_what_was_just_copied_there_is_not_lost(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("a", "b", "into"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "x").write_text(name)
    copying, outcome = local_transfer(CopyOptions())
    sources = [os.fsencode(tmp_path / name / "x") for name in ("a", "a", "b")]
    trio.run(copying.copy_all, sources, os.fsencode(tmp_path / "into"))
    assert (tmp_path / "into" / "x").read_text() == "a"
    assert outcome.exit_code() == 4
    assert "will not overwrite just-created" in capsys.readouterr().err


def test_a_source_that_ends_in_dots_stays_within_the_destination(tmp_path: Path) -> None:
    (tmp_path / "up" / "down").mkdir(parents=True)
    (tmp_path / "up" / "file").write_text("new")
    (tmp_path / "out" / "deep").mkdir(parents=True)
    copying, _ = local_transfer(CopyOptions(recursive=True))
    source = os.fsencode(tmp_path / "up" / "down") + b"/.."
    trio.run(copying.copy_all, [source], os.fsencode(tmp_path / "out" / "deep"))
    assert os.listdir(tmp_path / "out") == ["deep"]
    assert sorted(os.listdir(tmp_path / "out" / "deep")) == ["down", "file"]


def test_an_entry_that_cannot_be_looked_at_costs_no_other(tmp_path: Path) -> None:
    for name in "abc":
        (tmp_path / name).touch()
    side = LocalSide(RealEnv("test"))
    told: list[OSError] = []
    found: list[bytes] = []

    async def listed() -> None:
        directory = await side.find(os.fsencode(tmp_path))
        assert directory is not None
        async for node in side.entries(directory, told.append):
            found.append(node.path[-1:])
            (tmp_path / "b").unlink(missing_ok=True)

    trio.run(listed)
    assert found == [b"a", b"c"]
    assert [error.filename for error in told] == [os.fsencode(tmp_path / "b")]


def test_a_local_file_that_is_replaced_hands_on_all_but_its_bytes(tmp_path: Path) -> None:
    new, old, link = (tmp_path / name for name in ("new", "old", "link"))
    new.write_text("new")
    old.write_text("old")
    old.chmod(0o606)
    if os.geteuid() == 0:
        os.chown(old, 5, 6)
    os.setxattr(old, "user.x", b"1")
    before = old.stat()
    link.symlink_to("old")
    copying, outcome = local_transfer(CopyOptions())
    trio.run(copying.copy_all, [os.fsencode(new)], os.fsencode(link))
    after = old.stat()
    assert (outcome.exit_code(), old.read_text(), link.is_symlink()) == (0, "new", True)
    assert (after.st_mode, after.st_uid, after.st_gid) == (
        before.st_mode,
        before.st_uid,
        before.st_gid,
    )
    assert os.getxattr(old, "user.x") == b"1"


def test_a_file_behind_a_descriptor_is_written_to_where_it_is(tmp_path: Path) -> None:
    (tmp_path / "new").write_text("new")
    copying, _ = local_transfer(CopyOptions())
    with (tmp_path / "log").open("w") as log:
        log.write("before ")
        log.flush()
        goal = b"/dev/fd/%d" % log.fileno()
        trio.run(copying.copy_all, [os.fsencode(tmp_path / "new")], goal)
        log.write(" after")
    assert (tmp_path / "log").read_text() == "before new after"


@pytest.mark.skipif(os.geteuid() != 0, reason="acts as two users")
def test_a_colleagues_local_file_stays_his(monkeypatch: pytest.MonkeyPatch) -> None:
    async def replace() -> None:
        target = await LocalSide(RealEnv("test")).create(b"/proc/self/cwd/a", 0o644)
        await target.write(b"new")
        await target.commit(None, sync=True)

    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "a")
        file.write_bytes(b"the old text")
        os.chown(file, 1002, 2000)
        file.chmod(0o666)
        os.chmod(directory, 0o777)
        monkeypatch.chdir(directory)
        os.seteuid(1001)
        try:
            trio.run(replace)
        finally:
            os.seteuid(0)
        assert (file.read_bytes(), file.stat().st_uid, file.stat().st_gid) == (b"new", 1002, 2000)
        assert os.listdir(directory) == ["a"]
