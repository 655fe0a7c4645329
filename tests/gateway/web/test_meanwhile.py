"""Requests during which others change files, or the gateway dies."""

import logging
from pathlib import Path
from typing import Any

import pytest
import trio

from dfs.gateway.web.feed_reader import POLL_S
from dfs.gateway.web.gateway import Gateway
from dfs.messages.common import ROOT
from dfs.messages.feed import GetChanges
from dfs.messages.operations import SetAttributes, SetXattr
from dfs.net.http.connection import Request
from dfs.rules.namespace import acls, creation
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.records import range_of
from dfs.rules.namespace.tables import DENTRIES
from dfs.runtime import Env
from tests.conftest import ExpectedLogs
from tests.gateway.web.site import ANN, BOB, EVE, Body, Site, User, on_site
from tests.support.web_files import LONG, TEAM, id_at, names_in
from tests.support.web_jobs import Jobs
from tests.support.web_shares import logged, share
from tests.support.web_uploads import INITIATE, begin, new


def test_a_zip_breaks_off_at_a_file_that_is_written_meanwhile(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        for data, pieces_before in ((b"new" + LONG * 8, 0), (b"new" + LONG * 7, 1)):
            await site.put(ANN, "/ann/a", LONG * 8)
            request = Request("GET", "/api/v1/content/ann", ann.headers, Body(b""))
            begun = await ann.gateway.answer(request)
            assert begun.pieces is not None
            sent = sum([len(await anext(begun.pieces)) for _ in range(pieces_before)])
            await site.put(ANN, "/ann/a", data)
            assert sent + sum([len(piece) async for piece in begun.pieces]) < begun.length_bytes

    on_site(tmp_path, work)


def test_a_replacement_that_ends_as_a_new_file_has_the_mode_of_one(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        plain, team = await site.folder(ANN, "/plain"), await site.folder(ANN, "/team")
        await site.mount.perform(SetXattr(int(team), acls.DEFAULT, TEAM, 0, ROOT))
        for folder in (plain, team):
            first = await ann.good("PUT", f"files/{folder}/children/a", b"a")
            begun = await ann.good("POST", INITIATE, new(folder, 0, on_conflict="replace"))
            target = f"files/upload/{begun['upload_id']}/complete?on_conflict=keep_both"
            files = first, await ann.good("POST", target)
            one, other = [await site.mount.attributes(int(file["file_id"])) for file in files]
            assert (other.mode, other.acl) == (one.mode, one.acl)
        narrow = await site.user(ANN, directory=int(plain))
        assert (await narrow.good("POST", "/upload?file_name=b"))["parent_folder_id"] == plain

    on_site(tmp_path, work)


def test_waiting_for_news_costs_little_while_others_write(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, client, asked = await site.user(ANN), site.gateways[0].parts.client, []
        home, cluster_call = await id_at(ann, "/ann"), client.cluster_call

        async def counting(message: Any, answer: type = object) -> Any:
            asked.append(type(message))
            await site.scene.clock.sleep(0.01)  # a network that is slower than the writer
            return await cluster_call(message, answer)

        async def write(inode: int) -> None:
            for time_ns in range(10_000):
                await site.mount.perform(SetAttributes(inode, ROOT, mtime_ns=time_ns))
                await site.mount.commit()
                await site.scene.clock.sleep(0.005)

        async def wait() -> None:
            cursor = (await ann.good("GET", "sync/delta"))["next_cursor"]
            delta = await ann.good("GET", f"sync/delta?cursor={cursor}&under={home}&wait=2")
            assert not delta["changes"]

        await ann.good("GET", "sync/delta")
        async with trio.open_nursery() as writers:
            writers.start_soon(write, int(await site.put(EVE, "/eve/busy")))
            client.cluster_call = counting
            async with trio.open_nursery() as tabs:
                for _ in range(5):
                    tabs.start_soon(wait)
                    await site.scene.clock.sleep(0.03)
            writers.cancel_scope.cancel()
        assert asked.count(GetChanges) <= 5 * 3 + 3 * 2 / POLL_S

    on_site(tmp_path, work)


def test_the_hidden_file_of_a_killed_gateway_is_removed(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("is silent, and may have uncommitted changes")
    expected_logs("web-3: ")

    async def work(site: Site) -> None:
        ann, clock = await site.user(ANN), site.scene.clock
        home = await id_at(ann, "/ann")
        upload = await begin(ann, home, 0, "waits")

        async def third_gateway(env: Env, *, task_status: trio.TaskStatus[None]) -> None:
            task_status.started()
            async with site.scene.mount("web-3") as client:
                user = User(Gateway(client.shared.env, client), ann.headers)
                await user.good("PUT", "content/ann/small", bytes(60_000))

        await site.scene.world.start("web-3", third_gateway)
        tables = site.scene.cluster.leading().tables
        while len(list(tables.scan(DENTRIES, *range_of(int(home))))) < 2:
            await clock.sleep(0.0001)
        site.scene.kill(["web-3"])
        assert [name.startswith(HIDDEN) for name in await names_in(site, home)] == [True, True]
        store = site.gateways[1].parts.uploads
        await store.expire()
        assert len(await names_in(site, home)) == 2
        await store.remove_leftovers(clock.wall_ns() + 3 * 3600 * 10**9)
        await ann.good("POST", f"{upload}/complete")
        assert await names_in(site, home) == [b"waits"]

    on_site(tmp_path, work)


def test_the_hidden_file_of_a_killed_copy_is_removed(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("is silent, and may have uncommitted changes|web-3: ")

    async def work(site: Site) -> None:
        ann, clock = await site.user(ANN), site.scene.clock
        home = await id_at(ann, "/ann")
        file = (await ann.good("PUT", "content/ann/large", bytes(200_000)))["file_id"]
        folder = (await ann.good("POST", f"files/{home}/children", {"file_name": "to"}))["file_id"]

        async def third_gateway(env: Env, *, task_status: trio.TaskStatus[None]) -> None:
            task_status.started()
            async with site.scene.mount("web-3") as client:
                gateway = Gateway(client.shared.env, client)
                await Jobs(site).do(User(gateway, ann.headers), "copy", file, to=folder)

        await site.scene.world.start("web-3", third_gateway)
        tables = site.scene.cluster.leading().tables
        while not list(tables.scan(DENTRIES, *range_of(int(folder)))):
            await clock.sleep(0.0001)
        site.scene.kill(["web-3"])
        assert [name.startswith(HIDDEN) for name in await names_in(site, folder)] == [True]
        await site.gateways[1].parts.uploads.remove_leftovers(clock.wall_ns() + 3 * 3600 * 10**9)
        assert await names_in(site, folder) == []

    on_site(tmp_path, work)


def test_the_logs_tell_who_has_changed_which_file_and_why_an_answer_is_500(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, expected_logs: ExpectedLogs
) -> None:
    caplog.set_level(logging.INFO, "dfs.web.access")
    expected_logs("too many links")

    async def work(site: Site) -> None:
        ann, bob, jobs = await site.user(ANN), await site.user(BOB), Jobs(site)
        top = await site.folder(ANN, "/ann/top")
        who = f"1002,share:{(await share(ann, top, users=['bob'], permission='edit'))['share_id']}"
        line = await logged(bob, f"/api/v1/files/{top}/children/a%0Ab", "PUT")
        file = await id_at(ann, "/ann/top/a\nb")
        assert line.startswith(f"{who} PUT ")
        assert line.endswith(f" {top}:top {file}:a%0Ab")
        await jobs.do(bob, "delete", file, "0")
        assert [line.split(": ", 1)[1] for line in caplog.messages if " job:" in line] == [
            f"{who} job:{jobs.last[5:]} delete {file}:a%0Ab done",
            f"1002 job:{jobs.last[5:]} delete not_found",
        ]
        await site.folder(ANN, "/ann/top/inner")
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(creation, "LINK_MAX", 3)
            assert (
                await ann.ask("POST", f"files/{top}/children", {"file_name": "x"})
            ).status == 500
            inner = await id_at(ann, "/ann/top/inner")
            codes = await jobs.codes(bob, "copy", inner, to=top, on_conflict="keep_both")
        assert codes == ["internal"]
        assert sum("too many links" in line for line in caplog.messages) == 2

    on_site(tmp_path, work)


def test_a_conditional_delete_removes_nothing_that_was_not_seen(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, clock = await site.user(ANN), site.scene.clock
        top = await site.folder(ANN, "/ann/top")
        await site.folder(ANN, "/ann/top/sub")
        for path in ("top/a", "top/sub/b", "top/sub/b"):  # added, added deep down, written to
            etag = (await ann.good("GET", f"files/{top}"))["etag"]
            await clock.sleep(0.5)
            await site.put(ANN, f"/ann/{path}", b"new")
            assert (await ann.ask("DELETE", f"files/{top}", if_match=etag)).status == 412
        await ann.good("PATCH", f"files/{top}", {"file_name": "other"}, if_match=etag)
        await clock.sleep(0.5)
        [listed] = (await ann.good("GET", f"files/{await id_at(ann, '/ann')}/children"))["files"]
        await ann.good("DELETE", f"files/{top}", if_match=listed["etag"])

    on_site(tmp_path, work)


def test_if_unmodified_since_protects_a_newer_file(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, target = await site.user(ANN), "content/ann/a"
        await ann.good("PUT", target, b"first")
        seen = {"if_unmodified_since": (await ann.ask("GET", target)).headers["Last-Modified"]}
        await site.scene.clock.sleep(1.0)
        await ann.good("PUT", target, b"second", **seen)
        for method in ("PUT", "DELETE", "GET"):
            assert (await ann.ask(method, target, **seen)).status == 412
        assert (await ann.ask("GET", target, if_unmodified_since="no date")).data == b"second"

    on_site(tmp_path, work)
