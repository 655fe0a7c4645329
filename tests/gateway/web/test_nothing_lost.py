"""Work that fails leaves what was there."""

import hashlib
from pathlib import Path

import trio

from dfs.messages.common import ROOT
from dfs.messages.trash import SetKeep
from dfs.net.http.connection import Request
from tests.gateway.web.site import ANN, EVE, Site, on_site
from tests.support.web_jobs import Jobs
from tests.support.web_reading import names, read
from tests.support.web_uploads import INITIATE, Stalling, new


def test_a_failed_replacement_leaves_the_old_folder_without_a_trash(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, jobs = await site.user(ANN), Jobs(site)
        to = await site.folder(ANN, "/ann/to")
        await site.mount.cluster_call(SetKeep(int(to), 0, ROOT))
        await site.folder(ANN, "/ann/to/top")
        await site.put(ANN, "/ann/to/top/old", b"old")
        top = await site.folder(EVE, "/ann/top")  # Ann may list it, but not move it
        await site.put(EVE, "/ann/top/closed", b"closed", 0o600)
        for do in ("copy", "move"):
            assert await jobs.codes(ann, do, top, to=to, on_conflict="replace") == ["forbidden"]
            assert await names(ann, to) == ["top"]
            assert await read(ann, "content/ann/to/top/old") == b"old"
        await site.put(ANN, "/ann/to/a", b"old")
        file = await site.put(ANN, "/ann/a", b"new")
        assert not await jobs.codes(ann, "copy", file, to=to, on_conflict="replace")
        assert await names(ann, to) == ["a", "top"]
        assert await read(ann, "content/ann/to/a") == b"new"

    on_site(tmp_path, work)


def test_a_damaged_piece_that_arrives_late_does_not_get_into_the_file(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, there = await site.user(ANN), await site.user(ANN, 1)
        folder, good = await site.folder(ANN, "/ann/to"), b"the right bytes"
        chunks = [{"index": 0, "size": len(good), "hash": hashlib.sha256(good).hexdigest()}]
        for name in ("ended", "running"):
            begun = await ann.good("POST", INITIATE, new(folder, len(good), name, chunks=chunks))
            url, upload = begun["upload_urls"][0], f"files/upload/{begun['upload_id']}"
            late = Stalling(good.upper())
            async with trio.open_nursery() as nursery:
                nursery.start_soon(there.gateway.answer, Request("PUT", url, there.headers, late))
                await late.stalls.wait()
                await ann.good("PUT", url, good)
                if name == "running":
                    await ann.good("POST", f"{upload}/complete")
                late.goes_on.set()
            answer = await ann.ask("POST", f"{upload}/complete")
            assert answer.status == (200 if name == "running" else 409)
        assert await names(ann, folder) == ["running"]
        assert await read(ann, "content/ann/to/running") == good

    on_site(tmp_path, work)
