"""Uploads that several requests complete at once, or again, or in vain."""

from pathlib import Path
from typing import Any

import pytest
import trio

from dfs.gateway.s3.store.files import Files
from dfs.gateway.s3.store.uploads import TERM_S
from tests.gateway.s3.simulated import BUCKET, VERSIONED, Program, delay_names, run


def test_a_repeated_completion_does_not_replace_what_was_put_since(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(one: Program, two: Program) -> None:
        delay_names(one, monkeypatch, 1)
        delay_names(two, monkeypatch, 5)
        place, parts = await one.upload("k", b"old")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(one.good, "POST", place, parts)
            await one.env.clock.sleep(0.5)
            nursery.start_soon(two.ask, "POST", place, parts)
            await one.env.clock.sleep(1)
            assert await one.good("GET", "/k") == b"old"
            await one.good("PUT", "/k", b"newer")
        assert await one.good("GET", "/k") == b"newer"
        assert await one.names() == ["k"]

    run(tmp_path, scenario)


def test_who_completes_at_once_makes_one_version_and_hears_of_it(tmp_path: Path) -> None:
    async def scenario(one: Program, two: Program) -> None:
        await one.good("PUT", "?versioning", VERSIONED)
        for key in ("joined", "whole"):
            place, parts = await one.upload(key, b"data")
            told = []

            async def complete(program: Program) -> None:
                status, _, headers = await program.ask("POST", place, parts)  # noqa: B023
                told.append((status, headers.get("x-amz-version-id")))  # noqa: B023

            async with trio.open_nursery() as nursery:
                for program in (one, two, one, two):
                    nursery.start_soon(complete, program)
            [(version, _)] = await one.versions(key)
            assert told == [(200, version)] * 4
            await one.good("PUT", f"/{key}", b"newer")
            assert (await two.ask("POST", place, parts))[2]["x-amz-version-id"] == version

    run(tmp_path, scenario)


def test_a_gateway_that_died_after_the_end_leaves_no_second_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(one: Program, two: Program) -> None:
        place, parts = await one.upload("k", b"old")

        async def forget(*_: object) -> None:
            await trio.sleep_forever()

        monkeypatch.setattr(one.gateway.parts.uploads, "purge", forget)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(one.ask, "POST", place, parts)
            await one.env.clock.sleep(TERM_S / 2)
            await two.good("PUT", "/k", b"newer")
            assert (await two.ask("POST", place, parts))[0] == 404
            assert await two.good("GET", "/k") == b"newer"
            assert await two.names() == ["k"]
            nursery.cancel_scope.cancel()

    run(tmp_path, scenario)


def test_a_part_that_comes_late_again_is_in_nobodys_way(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As where a program gave up waiting for an answer, and the part came all the same."""

    async def scenario(one: Program, two: Program) -> None:
        uploads, late = one.gateway.parts.uploads, [b"data"]
        place, parts = await one.upload("k", *late)
        join = uploads._joined

        async def join_later(*arguments: Any) -> bytes:
            if late:
                await two.good("PUT", f"{place}&partNumber=1", late.pop())
            return await join(*arguments)

        monkeypatch.setattr(uploads, "_joined", join_later)
        await one.good("POST", place, parts)
        assert await one.good("GET", "/k") == b"data"
        assert await one.names() == ["k"]

    run(tmp_path, scenario)


def test_of_two_late_parts_at_once_nothing_is_left(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(one: Program, two: Program) -> None:
        place, parts = await one.upload("k", b"data")
        give_name = Files.give_name

        async def give_later(files: Files, *arguments: Any, **more: Any) -> None:
            if arguments[3].startswith(b"part-"):
                await one.env.clock.sleep(1)
            await give_name(files, *arguments, **more)

        monkeypatch.setattr(Files, "give_name", give_later)
        async with trio.open_nursery() as nursery:
            for program in (one, two):
                nursery.start_soon(program.good, "PUT", f"{place}&partNumber=1", b"data")
        await one.good("POST", place, parts)
        assert await one.good("GET", "/k") == b"data"
        assert await one.names() == ["k"]

    run(tmp_path, scenario)


def test_refused_and_aborted_completions_leave_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(one: Program, two: Program) -> None:
        await one.good("PUT", "/k", b"there")
        place, parts = await one.upload("k", b"data")
        before = await one.names()
        for _ in range(2):
            assert (await one.ask("POST", place, parts, if_none_match="*"))[0] == 412
            assert await one.names() == before
        delay_names(one, monkeypatch, 1)
        told = []

        async def complete() -> None:
            told.append((await one.ask("POST", place, parts))[0])

        async with trio.open_nursery() as nursery:
            nursery.start_soon(complete)
            await one.env.clock.sleep(0.5)
            await two.good("DELETE", place)
        assert told == [404]
        assert await one.good("GET", "/k") == b"there"
        assert await one.names() == ["k"]

    run(tmp_path, scenario)


def test_odd_uploads_and_sources(tmp_path: Path) -> None:
    async def scenario(one: Program, _: Program) -> None:
        place, parts = await one.upload("a%20b", b"")
        await one.good("POST", place, parts)
        status, body, told = await one.ask("GET", "/a%20b?partNumber=1")
        assert (status, body, told.get("Content-Range")) == (200, b"", None)
        assert told["x-amz-mp-parts-count"] == "1"
        assert (await one.ask("POST", "/%FF?uploads"))[0] == 400
        await one.good("PUT", "/copy", x_amz_copy_source=f"/{BUCKET}/a+b")

    run(tmp_path, scenario)
