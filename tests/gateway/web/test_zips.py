"""Folders as zip archives, read with Python's own zipfile."""

import io
import random
import struct
import zipfile
import zlib
from pathlib import Path

import pytest

from dfs.gateway.web import zip_format, zips
from dfs.gateway.web.zip_format import ZipEntry
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeSymlink, SetAttributes
from dfs.net.http.connection import Request
from tests.gateway.web.site import ANN, BOB, Body, Site, on_site
from tests.support.web_files import LONG


def test_a_zip_has_harmless_names_and_only_what_the_visitor_may_read(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        bob, top = await site.user(BOB), await site.folder(ANN, "/top")
        await site.folder(ANN, "/top/closed", 0o700)
        await site.folder(ANN, "/top/.. ")
        for name in ("..\\..\\x", "A.txt", "a.txt", "C:x", "line\nü", "closed/in", ".dfs-s3-x"):
            await site.put(ANN, f"/top/{name}", name.encode())
        long = await site.put(ANN, "/top/.. /long", LONG)
        await site.put(ANN, "/top/private", b"x", 0o600)
        await site.mount.perform(MakeSymlink(int(top), b"link", b"/ann", ROOT))
        request = Request("GET", "/api/v1/content/top", bob.headers, Body(b""))
        data = (await bob.ask("GET", f"files/{top}/download")).data
        archive = zipfile.ZipFile(io.BytesIO(data))
        assert {name: archive.read(name) for name in archive.namelist()} == {
            "top/": b"",
            "top/_/": b"",
            "top/_/long": LONG,
            "top/.._.._x": b"..\\..\\x",
            "top/A.txt": b"A.txt",
            "top/a (2).txt": b"a.txt",
            "top/C_x": b"C:x",
            "top/line_ü": "line\nü".encode(),
            "left out.txt": b"These were left out. They are links or special files, or encrypted, "
            b"or their paths are too long, or you may not read them:\n"
            b"top/closed\ntop/link\ntop/private\n",
        }
        begun = await bob.gateway.answer(request)
        assert begun.pieces is not None
        assert begun.length_bytes == len(data)
        await site.mount.perform(SetAttributes(int(long), ROOT, size_bytes=5))
        assert sum([len(piece) async for piece in begun.pieces]) < len(data) - len(LONG)

    on_site(tmp_path, work)


def test_sizes_and_offsets_beyond_four_gibibytes_are_read(tmp_path: Path) -> None:
    entries = [
        ZipEntry(b"large", 0o100644, 5 << 30, 0),
        ZipEntry(b"behind", 0o100644, 0, -(10**18)),
    ]
    with (tmp_path / "a.zip").open("wb") as file:
        for entry in entries:
            entry.offset = file.tell()
            file.write(entry.header())
            file.seek(entry.size_bytes, io.SEEK_CUR)
            file.write(entry.descriptor())
        listed = b"".join(entry.listed() for entry in entries)
        file.write(listed + zip_format.end(2, file.tell(), len(listed)))
    with zipfile.ZipFile(tmp_path / "a.zip") as archive:
        assert (archive.getinfo("large").file_size, archive.read("behind")) == (5 << 30, b"")


def test_large_zips_wait_for_each_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(zips, "SMALL_ENTRIES", 2)
    monkeypatch.setattr(zips, "ALL_ENTRIES_MAX", 6)

    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        for name in "abc":
            await site.put(ANN, f"/ann/{name}")
        first = await ann.gateway.answer(
            Request("GET", "/api/v1/content/ann", ann.headers, Body(b""))
        )
        assert (await ann.ask("GET", "content/ann")).status == 429
        assert first.pieces is not None
        assert sum([len(piece) async for piece in first.pieces]) == first.length_bytes
        assert (await ann.ask("GET", "content/ann")).status == 200

    on_site(tmp_path, work)


def test_windows_can_unpack_all_names_and_depth_leaves_out_one_branch(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, at = await site.user(ANN), await site.folder(ANN, "/ann/deep")
        for name in ('a*?:"<>|b', "dot.", "NUL.txt", "null", "\u00fc", "u\u0308"):
            await site.put(ANN, f"/ann/{name}")
        for _ in range(20):
            at = (await ann.good("POST", f"files/{at}/children", {"file_name": "x" * 255}))[
                "file_id"
            ]
        archive = zipfile.ZipFile(io.BytesIO((await ann.ask("GET", "content/ann")).data))
        files = {name.removeprefix("ann/") for name in archive.namelist() if name[-1] != "/"}
        assert files == {
            "a_______b",
            "dot_",
            "_NUL.txt",
            "null",
            "u\u0308",
            "\u00fc (2)",
            zips.NOTE,
        }
        assert archive.read(zips.NOTE).count(b"ann/deep/") == 1

    on_site(tmp_path, work)


def test_a_zip_can_be_read_as_a_stream(tmp_path: Path) -> None:
    """By the rules of Java's ZipInputStream, which knows nothing of the directory at the end."""

    async def work(site: Site) -> None:
        sizes = 0, 1, zip_format.BLOCK_BYTES, zip_format.BLOCK_BYTES + 1, 1_300_000
        files = {f"ann/{size}": random.Random(size).randbytes(size) for size in sizes}
        for name, data in files.items():
            await site.put(ANN, f"/{name}", data)
        rest, found = (await (await site.user(ANN)).ask("GET", "content/ann")).data, {}
        while rest.startswith(b"PK\3\4"):
            flags, method, size, length, extra = struct.unpack_from("<2H12xI2H", rest, 6)
            name, rest, data = rest[30 : 30 + length].decode(), rest[30 + length + extra :], b""
            assert (flags & 8, method, size) in ((0, 0, 0), (8, 8, 0))
            if method:
                data = (inflater := zlib.decompressobj(-15)).decompress(rest)
                packed, rest = len(rest) - len(inflater.unused_data), inflater.unused_data
                assert struct.unpack_from("<3I", rest, 4) == (zlib.crc32(data), packed, len(data))
                rest = rest[16:]
            found[name] = data
        assert found == files | {"ann/": b""}

    on_site(tmp_path, work)
