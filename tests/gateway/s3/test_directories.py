"""Directories that are made for objects, and go with the last of them."""

from pathlib import Path
from typing import Any

import pytest
import trio

from dfs.gateway.s3.store.files import Files
from dfs.messages.common import ROOT
from dfs.messages.operations import RemoveDirectory
from tests.gateway.s3.simulated import Program, run


@pytest.mark.parametrize("key", ["d/k", "d/"])
def test_a_directory_that_others_remove_at_once_is_made_anew_and_goes_later(
    key: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(one: Program, two: Program) -> None:
        removals = [RemoveDirectory(await one.directory(), b"d", ROOT)]
        show = Files.show

        async def show_briefly(files: Files, directory: int, hidden: bytes, name: bytes) -> None:
            await show(files, directory, hidden, name)
            if removals:
                await two.client.perform(removals.pop())

        monkeypatch.setattr(Files, "show", show_briefly)
        await one.good("PUT", f"/{key}", b"data")
        assert not removals
        assert await two.good("GET", f"/{key}") == b"data"
        await two.good("DELETE", f"/{key}")
        assert await one.names() == []

    run(tmp_path, scenario)


def test_only_one_makes_a_directory_that_is_not_there(tmp_path: Path) -> None:
    async def scenario(one: Program, two: Program) -> None:
        for key in ("/a/", "/b/", "/c/"):
            told = []

            async def make(program: Program) -> None:
                told.append((await program.ask("PUT", key, if_none_match="*"))[0])  # noqa: B023

            async with trio.open_nursery() as nursery:
                for program in (one, two):
                    nursery.start_soon(make, program)
            assert sorted(told) == [200, 412]

    run(tmp_path, scenario)


@pytest.mark.parametrize("others", ["d/", "d/b/k"])
def test_a_directory_is_never_seen_before_it_is_marked(
    others: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who found it without its mark took it for somebody's own, and it stayed for ever."""

    async def scenario(one: Program, two: Program) -> None:
        set_record, waiting = Files.set_record, [f"/{others}"]

        async def mark_later(*arguments: Any, **more: Any) -> None:
            if waiting:
                await two.good("PUT", waiting.pop())
            await set_record(*arguments, **more)

        monkeypatch.setattr(Files, "set_record", mark_later)
        await one.good("PUT", "/d/a/k", b"data")
        assert not waiting
        for key in ("/d/a/k", f"/{others}"):
            await two.good("DELETE", key)
        assert await one.names() == []

    run(tmp_path, scenario)
