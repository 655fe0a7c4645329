"""Uploads in pieces through two gateways, of which one may end."""

import hashlib
import os
from pathlib import Path
from typing import Any

import trio

from dfs.client import snapshots
from dfs.config import ChunkserverLimits
from dfs.gateway.web import uploads
from dfs.gateway.web.gateway import Gateway
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes, SetQuota, Unlink
from dfs.messages.trash import SetKeep
from dfs.net.http.connection import Request
from dfs.runtime import Env
from tests.conftest import ExpectedLogs
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Site, User, on_site
from tests.support.short_waits import advance_wall_time
from tests.support.web_files import id_at, names_in, refusal
from tests.support.web_uploads import INITIATE, Stalling, begin, new

FIRST, LAST = bytes(range(256)) * (uploads.CHUNK_BYTES // 256), b"the end"


def test_pieces_come_in_any_order_and_known_ones_are_not_needed(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, there = await site.user(ANN), await site.user(ANN, 1)
        home, size = await id_at(ann, "/ann"), len(FIRST + LAST)
        begun = await ann.good(
            "POST", INITIATE, new(home, size, modified_at="2020-01-01T00:00:00Z")
        )
        upload, urls = f"files/upload/{begun['upload_id']}", begun["upload_urls"]
        for user in (there, ann):
            await user.good("PUT", urls[1], LAST)
        assert (await ann.good("GET", upload))["chunks_needed"] == [0]
        assert await refusal(ann, "POST", f"{upload}/complete") == "409 incomplete"
        for index in ("0", "2", "x"):
            assert await refusal(ann, "PUT", f"{upload}/{index}", LAST) == "400 invalid"
        others = [await site.user(one) for one in (BOB, EVE, GUEST)]
        for user in (*others, await site.user(ANN, scope="read")):
            for method, end in (("GET", ""), ("DELETE", ""), ("PUT", "/1"), ("POST", "/complete")):
                status = (await user.ask(method, upload + end, LAST)).status
                assert status == (404 if user in others else 403)
        assert (await ann.good("GET", f"files/{home}/children"))["files"] == []
        await ann.good("PUT", urls[0], FIRST)
        answers: list[Any] = []

        async def complete(user: User) -> None:
            answers.append(await user.good("POST", f"{upload}/complete"))

        async with trio.open_nursery() as nursery:
            for user in (ann, there, ann):
                nursery.start_soon(complete, user)
        assert answers[0]["file_id"] == begun["file_id"]
        assert answers[0]["modified_at"] == "2020-01-01T00:00:00Z"

        chunks = [
            {"index": index, "size": len(data), "hash": hashlib.sha256(data).hexdigest()}
            for index, data in enumerate((FIRST, b"THE END"))
        ]
        assert await refusal(ann, "POST", INITIATE, new(home, size)) == "409 exists"
        assert await refusal(ann, "POST", INITIATE, new(home, 9, chunks=chunks)) == "400 invalid"
        again = await ann.good(
            "POST", INITIATE, new(home, size, chunks=chunks, on_conflict="replace")
        )
        assert again["chunks_needed"] == [1]
        assert await refusal(there, "PUT", again["upload_urls"][0], LAST) == "400 hash"
        await there.good("PUT", again["upload_urls"][0], b"THE END")
        await there.good("POST", f"files/upload/{again['upload_id']}/complete")
        await complete(there)
        assert answers == [answers[0]] * 4
        assert (await ann.ask("GET", "content/ann/a")).data == FIRST + b"THE END"
        assert await names_in(site, home) == [b"a"]

    on_site(tmp_path, work)


def test_a_request_that_is_late_or_dies_leaves_the_file_whole(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("is silent, and may have uncommitted changes")
    expected_logs("web-3: not everything written")

    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        home = await id_at(ann, "/ann")
        upload, late = await begin(ann, home, len(LAST), "late"), Stalling(b"garbage")
        async with trio.open_nursery() as nursery:
            request = Request("PUT", f"/api/v1/{upload}/0", ann.headers, late)
            nursery.start_soon(site.gateways[1].answer, request)
            await late.stalls.wait()
            await ann.good("PUT", f"{upload}/0", LAST)
            await ann.good("POST", f"{upload}/complete")
            late.goes_on.set()
        assert (await ann.ask("GET", "content/ann/late")).data == LAST

        upload, bodies = await begin(ann, home, len(LAST)), (Stalling(LAST), Stalling(LAST))

        async def third_gateway(env: Env, *, task_status: trio.TaskStatus[None]) -> None:
            task_status.started()
            async with site.scene.mount("web-3") as client, trio.open_nursery() as nursery:
                gateway = Gateway(client.shared.env, client)
                for target, body in zip((f"{upload}/0", "content/ann/b"), bodies, strict=True):
                    request = Request("PUT", f"/api/v1/{target}", ann.headers, body)
                    nursery.start_soon(gateway.answer, request)

        await site.scene.world.start("web-3", third_gateway)
        for body in bodies:
            await body.stalls.wait()
        site.scene.kill(["web-3"])
        assert (await ann.good("GET", upload))["chunks_needed"] == [0]
        await ann.good("PUT", f"{upload}/0", LAST)
        await ann.good("POST", f"{upload}/complete")
        assert (await ann.ask("GET", "content/ann/a")).data == LAST
        assert await names_in(site, home) == [b"a", b"late"]

    on_site(tmp_path, work)


def test_an_upload_may_need_the_space_of_the_trash(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, folder = await site.user(ANN), await site.folder(ANN, "/ann/large")
        await ann.good("PUT", "content/ann/large/old", os.urandom(1 << 20))
        await advance_wall_time(site.scene.clock, 60)  # younger files are not kept
        await site.mount.perform(Unlink(int(folder), b"old", ROOT))
        for disk in map(site.scene.world.disk, site.scene.servers):
            disk.capacity_bytes -= disk.free_bytes() - ChunkserverLimits().reserve_bytes
        await site.scene.clock.sleep(3)
        await begin(ann, folder, 1 << 20)
        assert await refusal(ann, "POST", INITIATE, new(folder, 2 << 20)) == "507 quota"

    on_site(tmp_path, work)


def test_an_upload_may_need_the_space_of_snapshots(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("is removed early")

    async def work(site: Site) -> None:
        ann, folder = await site.user(ANN), await site.folder(ANN, "/ann/large")
        await site.mount.cluster_call(SetKeep(int(folder), 0, ROOT))
        await snapshots.schedule(site.mount, 60, 10, if_changed=True)
        await site.scene.clock.sleep(62)  # the oldest one stays
        await ann.good("PUT", "content/ann/large/old", os.urandom(4 << 20))
        await site.scene.clock.sleep(62)
        await site.mount.perform(Unlink(int(folder), b"old", ROOT))
        await site.scene.clock.sleep(122)
        for disk in map(site.scene.world.disk, site.scene.servers):
            disk.capacity_bytes -= disk.free_bytes() - ChunkserverLimits().reserve_bytes
        await site.scene.clock.sleep(3)
        await ann.good("PUT", f"{await begin(ann, folder, 1 << 20)}/0", os.urandom(1 << 20))

    on_site(tmp_path, work)


def test_uploads_meet_conflicts_and_quotas_and_expire(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, store = await site.user(ANN), site.gateways[0].parts.uploads
        folder = await site.folder(ANN, "/ann/small")
        await site.mount.perform(SetQuota(int(folder), 0, 1 << 20, 0, ROOT))
        await site.mount.commit()
        assert await refusal(ann, "POST", INITIATE, new(folder, 2 << 20)) == "507 quota"
        empty, given_up, left, fresh = [await begin(ann, folder, size) for size in (0, 1, 1, 1)]
        await site.put(ANN, "/ann/small/a")
        assert await refusal(ann, "POST", f"{empty}/complete") == "409 exists"
        await ann.good("POST", f"{empty}/complete?on_conflict=keep_both")
        await ann.good("DELETE", given_up)
        state = await store.open.directory(left.rpartition("/")[2])
        long_ago_ns = site.scene.clock.wall_ns() - (uploads.IDLE_S + 1) * 10**9
        await site.mount.perform(SetAttributes(state, ROOT, mtime_ns=long_ago_ns))
        await site.gateways[1].parts.uploads.expire()
        for upload in (given_up, left):
            assert await refusal(ann, "PUT", f"{upload}/0", b"x") == "404 not_found"
        assert len(await names_in(site, folder)) == 3
        await ann.good("DELETE", fresh)
        assert await names_in(site, folder) == [b"a", b"a (2)"]

    on_site(tmp_path, work)


def test_a_share_lets_files_in_but_not_out_and_its_end_stops_an_upload(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob, guest = await site.user(ANN), await site.user(BOB), await site.user(GUEST, 1)
        lent, wanted = await site.folder(ANN, "/ann/lent"), {"permission": "edit"}
        await ann.good("POST", f"files/{lent}/share", wanted | {"users": ["bob"]})
        given = await ann.good("POST", f"files/{lent}/share", wanted | {"users": ["guest"]})
        file = await guest.good("PUT", f"files/{lent}/children/b", b"x")
        assert (file["path"], file["owner"]) == ("lent/b", "ann")
        out = {"parent_folder_id": await id_at(bob, "/bob")}
        assert await refusal(bob, "PATCH", f"files/{file['file_id']}", out) == "409 other_share"
        assert await refusal(bob, "PATCH", f"files/{lent}", {"file_name": "x"}) == "403 forbidden"
        upload = await begin(guest, lent, 1)
        await guest.good("PUT", f"{upload}/0", b"x")
        assert await refusal(bob, "POST", f"{upload}/complete") == "404 not_found"
        await ann.good("DELETE", f"shares/{given['shares'][0]['share_id']}")
        assert await refusal(guest, "POST", f"{upload}/complete") == "404 not_found"

    on_site(tmp_path, work)
