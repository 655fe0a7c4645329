"""Copies of what others change meanwhile."""

import errno
from collections.abc import Awaitable, Callable
from hashlib import md5
from pathlib import Path
from typing import Any

import pytest
import trio

from dfs.errors import os_failure
from dfs.gateway.s3.checksums import of
from dfs.gateway.s3.store.files import Files
from dfs.gateway.s3.store.objects import Objects
from dfs.gateway.s3.store.record import Found
from dfs.messages.common import ROOT
from tests.gateway.s3.simulated import BUCKET, VERSIONED, Program, run


async def write_over(program: Program, name: bytes, data: bytes) -> None:
    """As a mount does, in place."""
    inode = (await program.client.lookup(await program.directory(), name)).inode
    file = await program.client.open_file(inode, ROOT, write=True)
    await file.write(0, data)
    await file.flush()
    await file.close()


@pytest.mark.parametrize("size", [8, 100_000])
def test_a_copy_is_never_said_to_be_what_it_is_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    """Programs compare the checksum that they are told, and would never get such an object."""

    async def scenario(one: Program, two: Program) -> None:
        await one.good("PUT", "/k", bytes(size), x_amz_sdk_checksum_algorithm="sha256")
        begin = Objects.begin

        async def begin_later(*arguments: object, **named: object) -> object:
            await one.env.clock.sleep(1)
            return await begin(*arguments, **named)  # type: ignore[arg-type]

        monkeypatch.setattr(Objects, "begin", begin_later)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: one.good("PUT", "/copy", x_amz_copy_source=f"{BUCKET}/k"))
            await one.env.clock.sleep(0.5)
            await write_over(two, b"k", b"new")
        _, body, told = await one.ask("GET", "/copy", x_amz_checksum_mode="ENABLED")
        assert body == b"new" + bytes(size - 3)
        assert told.get("x-amz-checksum-sha256") in (None, of("sha256", body))
        assert told["ETag"].endswith('-1"')

    run(tmp_path, scenario)


@pytest.mark.parametrize("is_part", [False, True])
def test_what_is_replaced_can_always_be_copied(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_part: bool
) -> None:
    async def scenario(one: Program, two: Program) -> None:
        await two.good("PUT", "/k", b"old")
        old = (await one.client.lookup(await one.directory(), b"k")).inode
        place = (await one.upload("copy", b""))[0] + "&partNumber=2" if is_part else "/copy"
        changes = [b"new"]

        def later(look: Callable[[Files, int], Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
            async def replace_before(files: Files, inode: int) -> Any:
                if changes and inode == old:
                    await two.good("PUT", "/k", changes.pop())
                    await two.env.clock.sleep(20)  # until the old file is gone
                return await look(files, inode)

            return replace_before

        monkeypatch.setattr(Files, "open", later(Files.open))
        told = await one.good("PUT", place, x_amz_copy_source=f"{BUCKET}/k")
        assert not changes
        assert md5(b"new").hexdigest().encode() in told

    run(tmp_path, scenario)


def test_nor_is_an_old_version(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(one: Program, two: Program) -> None:
        await one.good("PUT", "?versioning", VERSIONED)
        await one.good("PUT", "/k", b"old", x_amz_sdk_checksum_algorithm="sha256")
        (id_, _), *_ = await one.versions("k")

        async def link(*_: object) -> None:
            """As where the bucket has a quota: then a copy is kept."""
            await write_over(two, b"k", b"new")
            raise os_failure(errno.EXDEV)

        monkeypatch.setattr(Files, "link", link)
        await one.good("DELETE", "/k")
        kept = await one.gateway.parts.buckets.find(BUCKET)
        for version in await one.gateway.parts.versions.of_key(kept, "k"):
            if version.id == id_:
                body = await Files(one.env, one.client, ROOT).read_all(version.found.stamp[0])
                assert body == b"new"
                assert version.found.sums.get("sha256") in (None, of("sha256", body))

    run(tmp_path, scenario)


@pytest.mark.parametrize("size", [3, 100_000])
def test_what_is_read_has_the_checksum_that_is_told(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    async def scenario(one: Program, two: Program) -> None:
        await one.good("PUT", "/k", bytes(size), x_amz_sdk_checksum_algorithm="sha256")
        look, changes = Objects.cached, [b"new"]

        async def look_later(objects: Objects, files: Files, found: Found) -> bytes | None:
            if changes:
                await write_over(two, b"k", changes.pop())
                await files.read_all(found.attributes.inode)  # the new bytes are cached now
            return await look(objects, files, found)

        monkeypatch.setattr(Objects, "cached", look_later)
        _, body, told = await one.ask("GET", "/k", x_amz_checksum_mode="ENABLED")
        assert body == b"new" + bytes(size - 3)
        assert told.get("x-amz-checksum-sha256") in (None, of("sha256", body))

    run(tmp_path, scenario)
