"""What S3 says of objects whose names were changed on a mount."""

from pathlib import Path

import pytest

from dfs.gateway.s3.store.objects import Objects
from dfs.messages.common import ROOT
from dfs.messages.operations import Rename, Unlink
from tests.gateway.s3.simulated import VERSIONED, Program, run


def test_no_old_version_is_the_latest_once_a_mount_has_removed_the_object(tmp_path: Path) -> None:
    async def scenario(one: Program, two: Program) -> None:
        await one.good("PUT", "?versioning", VERSIONED)
        for data in (b"1", b"2"):
            await one.good("PUT", "/k", data)
        assert [is_latest for _, is_latest in await one.versions("k")] == [True, False]
        await two.client.perform(Unlink(await two.directory(), b"k", ROOT))
        await two.client.commit()
        assert [is_latest for _, is_latest in await one.versions("k")] == [False]
        assert (await one.ask("GET", "/k"))[0] == 404
        await one.good("DELETE", "/k")
        latest = [is_latest for _, is_latest in await one.versions("k")]
        assert latest == [False, True]  # the delete marker, which is told last

    run(tmp_path, scenario)


async def rename(program: Program, old: bytes, new: bytes) -> None:
    """As `mv` does on a mount, in the bucket."""
    at = await program.directory()
    await program.client.perform(Rename(at, old, at, new, 0, ROOT))
    await program.client.commit()


@pytest.mark.parametrize("is_there_again", [False, True])
def test_an_upload_is_completed_at_its_key_though_the_directory_was_renamed(
    tmp_path: Path, is_there_again: bool
) -> None:
    async def scenario(one: Program, two: Program) -> None:
        await one.good("PUT", "/in/other", b"other")
        place, parts = await one.upload("in/sub/big", b"data")
        await rename(two, b"in", b"archive")
        if is_there_again:
            await one.good("PUT", "/in/sub/big", b"old")
        await one.good("POST", place, parts)
        assert await one.good("GET", "/in/sub/big") == b"data"
        assert (await one.ask("GET", "/archive/sub/big"))[0] == 404
        assert await one.good("GET", "/archive/other") == b"other"
        assert await one.names("in", "sub") == ["big"]

    run(tmp_path, scenario)


def test_a_refused_completion_after_a_rename_can_be_repeated(tmp_path: Path) -> None:
    async def scenario(one: Program, two: Program) -> None:
        place, parts = await one.upload("in/big", b"data")
        await rename(two, b"in", b"archive")
        await one.good("PUT", "/in/big", b"old")
        assert (await one.ask("POST", place, parts, if_none_match="*"))[0] == 412
        assert await one.names("in") == ["big"]
        await one.good("POST", place, parts)
        assert await one.good("GET", "/in/big") == b"data"

    run(tmp_path, scenario)


@pytest.mark.parametrize("is_refused", [False, True])
def test_an_object_is_put_at_its_key_though_the_directory_is_renamed_meanwhile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_refused: bool
) -> None:
    async def scenario(one: Program, two: Program) -> None:
        await one.good("PUT", "/in/other", b"other")
        name = Objects.name

        async def late(objects: Objects, *arguments: object) -> object:
            monkeypatch.setattr(Objects, "name", name)
            await rename(two, b"in", b"archive")
            return await name(objects, *arguments)  # type: ignore[arg-type]

        monkeypatch.setattr(Objects, "name", late)
        if is_refused:
            assert (await one.ask("PUT", "/in/other", b"data", if_match="*"))[0] == 404
            assert await one.names() == ["archive"]
        else:
            await one.good("PUT", "/in/k", b"data")
            assert await one.good("GET", "/in/k") == b"data"
        assert await one.names("archive") == ["other"]

    run(tmp_path, scenario)
