"""What is downloaded is one version of a file, and never ciphertext."""

import io
import zipfile
from collections.abc import Awaitable
from contextlib import aclosing, suppress
from pathlib import Path

import pytest
import trio

from dfs.cli.files.cat import cat
from dfs.client import snapshots
from dfs.errors import ChangedError
from dfs.files.encrypted import EncryptedError
from dfs.library.cluster_side import ClusterSide, ClusterSource
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.net.http.connection import Request, Response
from tests.files.access_methods import S3, command, session_of, stat, write
from tests.gateway.web.site import ANN, Body, Site, on_site
from tests.support.short_waits import advance_wall_time
from tests.support.web_files import refusal
from tests.support.web_jobs import Jobs
from tests.support.web_reading import read

MIB = 1 << 20
OLD, NEW = b"o" * (2 * MIB + 5), b"n" * (2 * MIB + 5)
SECRET = b"the plain text of an object"


async def received(site: Site, response: Response) -> bytes:
    """The body, as far as it goes. A mount overwrites the file after its first MiB."""
    data, is_written = b"", False
    with suppress(ChangedError):
        async with aclosing(response.pieces) as pieces:
            async for piece in pieces:
                data += piece
                if len(data) >= MIB and not is_written:
                    await write(site, "/s3/box/a", 0, NEW)
                    is_written = True
    return data


def test_no_download_mixes_two_versions(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def work(site: Site) -> None:
        ann, s3 = await site.user(ANN), await S3.at(site)

        def web(path: str) -> Awaitable[Response]:
            return ann.gateway.answer(Request("GET", f"/api/v1/{path}", ann.headers, Body(b"")))

        ways = {
            "web": lambda: web("content/s3/box/a"),
            "zip": lambda: web("content/s3/box"),
            "s3": lambda: s3.begin("GET", "/box/a"),
        }
        for way, begin in ways.items():
            await s3.good("PUT", "/box/a", OLD)
            response = await begin()
            data = await received(site, response)
            assert len(data) < response.length_bytes, way
            assert NEW[:100] not in data, way
            await write(site, "/s3/box/a", 0, OLD)  # the next attempt succeeds
            response = await begin()
            data = await received(site, response)
            assert len(data) == response.length_bytes, way
            assert OLD in data if way != "zip" else NEW[:100] not in data, way
        await s3.good("PUT", "/box/a", OLD)
        plain_read = ClusterSource.read

        async def disturbed(source: ClusterSource, length_bytes: int) -> object:
            if source.offset == MIB:
                await write(site, "/s3/box/a", 0, NEW)
            return await plain_read(source, length_bytes)

        monkeypatch.setattr(ClusterSource, "read", disturbed)
        assert await command(session_of(site, ANN), "get", "/s3/box/a", tmp_path / "a") == 0
        assert (tmp_path / "a").read_bytes() == NEW

    on_site(tmp_path, work)


def test_a_growing_log_can_be_downloaded(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, s3 = await site.user(ANN), await S3.at(site)

        async def grow(inode: int) -> None:
            file = await site.mount.open_file(inode, ROOT, write=True)
            for _ in range(100_000):
                await file.append(b"line\n")
                await site.scene.clock.sleep(0.002)

        for start in (b"", OLD):
            async with trio.open_nursery() as nursery:
                name = f"log{len(start)}"
                nursery.start_soon(grow, int(await site.put(ANN, f"/s3/box/{name}", start)))
                await site.scene.clock.sleep(0.1)
                found = [await read(ann, f"content/s3/box/{name}")]
                found.append(await s3.good("GET", f"/box/{name}"))
                to = tmp_path / name
                assert await command(session_of(site, ANN), "get", f"/s3/box/{name}", to) == 0
                nursery.cancel_scope.cancel()
            for data in (*found, to.read_bytes()):
                assert data == start + b"line\n" * max(1, (len(data) - len(start)) // 5)

    on_site(tmp_path, work)


def test_ciphertext_leaves_by_no_way(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    async def work(site: Site) -> None:
        ann, s3, session = await site.user(ANN), await S3.at(site), session_of(site, ANN)
        for data in (SECRET[::-1], SECRET):
            await advance_wall_time(site.scene.clock, 30)  # so that the trash keeps it
            await s3.good("PUT", "/box/a.md", data, x_amz_server_side_encryption="AES256")
        assert await command(session, "cp", "/s3/box/a.md", "/s3/box/copy") == 0
        assert await s3.good("GET", "/box/copy") == SECRET
        file, box = (await stat(site, "/s3/box/a.md")).inode, (await stat(site, "/s3/box")).inode
        made = await ann.good("POST", f"files/{box}/share", {"link": True})
        link = made["shares"][0]["url"].removeprefix("http://localhost")
        targets = [f"files/{file}/{call}" for call in ("download", "thumbnail", "markdown")]
        for target in (*targets, "content/s3/box/copy", f"/download?file_id={file}"):
            assert await refusal(ann, "GET", target) == "409 special", target
        assert (await site.stranger().ask("GET", f"{link}/a.md?download")).status == 409
        archive = zipfile.ZipFile(io.BytesIO(await read(ann, "content/s3/box")))
        assert archive.namelist() == ["box/", "left out.txt"]
        home = str((await stat(site, "/ann")).inode)
        assert await Jobs(site).codes(ann, "copy", str(file), to=home) == ["special"]
        assert await cat(session, [b"/s3/box/a.md"]) == 1
        assert await command(session, "get", "/s3/box", tmp_path / "box", recursive=True) == 4
        assert not list((tmp_path / "box").iterdir())
        assert "/s3/box/copy is encrypted by S3" in capfd.readouterr().err
        seen = await ClusterSide(session).find(b"/s3/box/a.md")  # as `put` finds it on a mount
        with pytest.raises(EncryptedError):
            await ClusterSide(session).must_be_plain(seen)

        await snapshots.create(site.mount, b"then")
        await advance_wall_time(site.scene.clock, 30)
        await site.mount.perform(SetAttributes(file, ROOT, size_bytes=0))
        await write(site, "/s3/box/a.md", 0, b"written anew on a mount")
        assert await read(ann, f"files/{file}/download") == b"written anew on a mount"
        versions = (await ann.good("GET", f"files/{file}/versions"))["versions"]
        assert {one["how"] for one in versions} == {"replaced", "emptied", "snapshot"}
        for one in versions:
            assert await refusal(ann, "GET", f"kept/{one['kept_id']}/download") == "409 special"
        assert await command(session, "cp", "/s3/box/a.md", "/s3/box/copy") == 0
        assert await read(ann, "content/s3/box/copy") == b"written anew on a mount"

    on_site(tmp_path, work)
