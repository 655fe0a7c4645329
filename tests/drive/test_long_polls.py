"""A device that waits: one request lasts many periods, and ends when it has to."""

from contextlib import aclosing, closing
from functools import partial
from itertools import pairwise
from unittest.mock import patch

import msgspec
import pytest
import trio
from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.gateway.accounts.tokens import digest_of
from dfs.gateway.web.sync import waits
from dfs.remote.drive import long_poll
from dfs.remote.drive.real.machine import Connection, Limit
from dfs.remote.sync_protocol import messages
from dfs.remote.sync_protocol.messages import Waited
from tests.drive.calls import post, stamp
from tests.drive.devices import Device, Drives, MortalGateway, chmod, on_drives, with_drives
from tests.gateway.web.site import ANN, BOB, User
from tests.support import web_shares

WAIT, WATCH = "/sync/wait", "/sync/watch"
WAIT_MAX_S = 10


@pytest.fixture
def _short_periods(monkeypatch):
    scale = WAIT_MAX_S / messages.WAIT_MAX_S
    monkeypatch.setattr(messages, "WAIT_MAX_S", WAIT_MAX_S)
    for name in ("WAIT_S", "FALLBACK_S"):
        monkeypatch.setattr(long_poll, name, scale * getattr(long_poll, name))


short_periods = pytest.mark.usefixtures("_short_periods")


async def started(drives: Drives, device: Device) -> None:
    drives.nursery.start_soon(partial(device.run, once=False))
    await drives.clock.sleep(5)


async def must_get_a_change(drives: Drives, device: Device, name: str, folder="/ann") -> None:
    await drives.site.put(ANN, f"{folder}/{name}", b"new")
    await drives.clock.sleep(1.5)
    assert device.files()[name] == b"new"


async def cursor_of(user: User, top: int) -> str:
    answer = await post(user, "changes", messages.GetChanges(top, stamp()))
    return msgspec.msgpack.decode(answer.data, type=messages.Changes).cursor


async def watched(drives: Drives, user: User, asked: messages.Wait, meanwhile=None):
    """Return the lines of a `watch`, each with the seconds since its start."""
    began_s, found = drives.clock.monotonic(), []
    response = await user.begin("POST", "sync/watch", msgspec.msgpack.encode(asked))
    assert response.status == 200
    async with trio.open_nursery() as nursery, aclosing(response.pieces):
        if meanwhile is not None:
            nursery.start_soon(meanwhile)
        async for line in response.pieces:
            waited = msgspec.json.decode(line, type=Waited)
            found.append((drives.clock.monotonic() - began_s, waited))
    return found


@short_periods
@on_drives
async def test_each_period_brings_a_line_whose_cursor_has_passed_the_changes_of_others(drives):
    async def change_elsewhere() -> None:
        for number in range(3):
            await drives.site.put(BOB, f"/bob/{number}")
            await drives.clock.sleep(WAIT_MAX_S)

    ann = await drives.site.user(ANN)
    asked = messages.Wait(drives.home, await cursor_of(ann, drives.home), periods=3)
    times_s, lines = zip(*await watched(drives, ann, asked, change_elsewhere), strict=True)
    assert [line.has_changes for line in lines] == [False] * 3
    assert all(WAIT_MAX_S - 1 < b - a <= WAIT_MAX_S + 0.1 for a, b in pairwise((0, *times_s)))
    assert len({asked.cursor, *(line.cursor for line in lines)}) == 4
    assert lines[-1].cursor == await cursor_of(ann, drives.home)


@short_periods
def test_bad_requests_are_refused_before_a_stream_begins(tmp_path, monkeypatch) -> None:
    async def work(drives: Drives) -> None:
        ann, bob = await drives.site.user(ANN), await drives.site.user(BOB)
        good = messages.Wait(drives.home, await cursor_of(ann, drives.home), periods=2**62)
        for user, asked, status in (
            (ann, replace(good, periods=0), 400),
            (ann, replace(good, cursor="no cursor"), 400),
            (ann, "no map", 400),
            (ann, replace(good, cursor=f"7_{good.cursor}"), 410),  # of a shard that it lacks
            (bob, good, 404),
            (drives.site.stranger(), good, 401),
        ):
            assert (await post(user, "watch", asked)).status == status, asked
        assert len(await watched(drives, ann, good)) == 1

    monkeypatch.setattr(messages, "PERIODS_MAX", 1)
    with_drives(tmp_path, work)


@short_periods
@on_drives
async def test_a_change_in_a_later_period_ends_the_stream_at_once(drives):
    async def change() -> None:
        await drives.clock.sleep(14)
        await drives.site.put(ANN, "/ann/f")

    ann = await drives.site.user(ANN)
    asked = messages.Wait(drives.home, await cursor_of(ann, drives.home))
    (_, first), (second_s, second) = await watched(drives, ann, asked, change)
    assert (first.has_changes, second.has_changes) == (False, True)
    assert 14 < second_s < 15


@short_periods
@pytest.mark.parametrize(("ended", "status"), [("token", 401), ("share", 404), ("permission", 404)])
def test_a_stream_ends_with_its_right_and_reports_no_later_change(tmp_path, ended, status) -> None:
    async def work(drives: Drives) -> None:
        async def end() -> None:
            await drives.clock.sleep(WAIT_MAX_S + 2)
            if ended == "token":
                secret = bob.headers["authorization"].removeprefix("Bearer ")
                await site.gateways[0].parts.tokens.documents.remove(digest_of(secret))
            elif ended == "share":
                await ann.ask("DELETE", f"shares/{share['share_id']}")
            else:
                await chmod(drives, "a", 0o700)
            await site.put(ANN, "/ann/a/b/secret")

        site = drives.site
        await site.folder(ANN, "/ann/a")
        top = int(await site.folder(ANN, "/ann/a/b"))
        ann, bob = await site.user(ANN), await site.user(BOB, 1)
        if ended == "permission":
            await chmod(drives, "", 0o755)
        else:
            (share,) = (await ann.good("POST", f"files/{top}/share", {"users": ["bob"]}))["shares"]
        asked = messages.Wait(top, await cursor_of(bob, top))
        with drives.clock.fail_after(WAIT_MAX_S + 4):
            lines = await watched(drives, bob, asked, end)
        refusal = await post(bob, "watch", asked)
        assert refusal.status == status
        assert [line.has_changes for _, line in lines] == [False, False]
        assert [line.error for _, line in lines] == ["", refusal.json["code"]]

    with_drives(tmp_path, work)


@short_periods
@on_drives
async def test_an_idle_device_notices_within_a_period_that_its_token_has_expired(drives):
    device = await drives.device()
    device.link.user = await drives.site.user(ANN, expires_ns=drives.clock.wall_ns() + 14 * 10**9)
    await started(drives, device)
    await drives.clock.sleep(8)
    assert device.engine.phase == "synced"
    await drives.clock.sleep(WAIT_MAX_S)
    assert device.engine.phase == "stopped"


@short_periods
def test_an_idle_device_asks_again_only_when_the_stream_is_over(tmp_path, monkeypatch) -> None:
    async def work(drives: Drives) -> None:
        device = await drives.device()
        await started(drives, device)
        device.link.routes.clear()
        await drives.clock.sleep(3 * WAIT_MAX_S - 10)
        assert device.link.routes == []
        await drives.clock.sleep(10)
        assert device.link.routes == [WATCH]
        await must_get_a_change(drives, device, "f")

    monkeypatch.setattr(messages, "PERIODS_MAX", 3)
    with_drives(tmp_path, work)


@short_periods
@on_drives
async def test_a_device_waits_while_watching_fails_and_watches_again_later(drives):
    device = await drives.device()
    device.link.has_watch = False
    await started(drives, device)
    await must_get_a_change(drives, device, "early")
    await drives.clock.sleep(2 * WAIT_MAX_S)
    assert device.engine.failure is None
    assert device.link.routes.count(WATCH) < device.link.routes.count(WAIT)
    device.link.has_watch = True
    await drives.clock.sleep(2 * WAIT_MAX_S)
    device.link.routes.clear()
    await must_get_a_change(drives, device, "late")
    assert WAIT not in device.link.routes


@short_periods
@on_drives
async def test_behind_a_proxy_that_buffers_changes_arrive_at_once_and_streams_get_rare(drives):
    device = await drives.device()
    device.link.buffers = True
    await started(drives, device)
    await must_get_a_change(drives, device, "in a stream")
    await drives.clock.sleep(long_poll.WAIT_S + 3)
    assert device.link.routes[-1] == WAIT
    await must_get_a_change(drives, device, "in a wait")
    device.link.routes.clear()
    await drives.clock.sleep(8 * WAIT_MAX_S)
    assert device.link.routes.count(WATCH) == 2
    assert device.engine.phase == "synced"


@short_periods
def test_a_device_watches_again_soon_after_its_gateway_was_killed(tmp_path, expected_logs) -> None:
    async def work(drives: Drives) -> None:
        device, gateway = await drives.device(), MortalGateway(drives.site, "web-3")
        device.link.user.gateway = gateway
        await drives.clock.sleep(2)
        await started(drives, device)
        await drives.clock.sleep(WAIT_MAX_S + 2)
        gateway.restart()
        await drives.clock.sleep(20)
        await must_get_a_change(drives, device, "f")
        await drives.clock.sleep(2 * WAIT_MAX_S)
        assert device.link.routes[-1] == WATCH

    expected_logs("web-3: session not closed|is silent|not heard of")
    with_drives(tmp_path, work)


@short_periods
@on_drives
async def test_an_idle_device_finds_out_that_it_may_now_change_a_share(drives):
    top, ann = await drives.site.folder(ANN, "/ann/a"), await drives.site.user(ANN)
    await web_shares.share(ann, top, users=["bob"])
    device = await drives.device(account=BOB, top=int(top))
    await started(drives, device)
    device.write("mine", b"text")
    await drives.clock.sleep(10)
    assert await drives.files() == {}
    await web_shares.share(ann, top, users=["bob"], permission="edit")
    await drives.clock.sleep(WAIT_MAX_S + 5)
    assert await drives.files() == {"a/mine": b"text"}


@on_drives
async def test_an_idle_device_finds_out_that_it_may_only_view_a_share_now(drives):
    top, ann = await drives.site.folder(ANN, "/ann/a"), await drives.site.user(ANN)
    share = await web_shares.share(ann, top, users=["bob"], permission="edit")
    device = await drives.device(account=BOB, top=int(top))
    await started(drives, device)
    await drives.clock.sleep(WAIT_MAX_S + 10)
    await ann.good("PATCH", f"shares/{share['share_id']}", {"permission": "view"})
    await drives.clock.sleep(2)
    device.write("mine", b"text")
    await drives.clock.sleep(5)
    assert device.engine.phase == "incomplete"
    assert "/sync/batch" not in device.link.routes


@short_periods
def test_a_stream_ends_after_a_few_periods_if_a_hint_is_missed(tmp_path, monkeypatch) -> None:
    async def work(drives: Drives) -> None:
        top, bob = int(await drives.site.folder(ANN, "/ann/a")), await drives.site.user(BOB)
        await chmod(drives, "", 0o755)
        asked = messages.Wait(top, await cursor_of(bob, top))
        lines = await watched(drives, bob, asked, partial(chmod, drives, "", 0o700))
        assert [line.error for _, line in lines] == ["", "", "top_gone"]

    monkeypatch.setattr(waits, "grounds_of", lambda *_: {})
    monkeypatch.setattr(waits, "PERIODS_PER_LOOKUP", 2)
    with_drives(tmp_path, work)


def test_a_real_stream_ends_with_a_change_and_its_connection_is_used_again(office, home) -> None:
    async def work() -> None:
        cursor = ""
        for number in range(3):
            asked = msgspec.msgpack.encode(messages.GetChanges(int(home.id), stamp(), cursor))
            found = await connection.send("POST", "/sync/changes", asked)
            cursor = msgspec.msgpack.decode(found, type=messages.Changes).cursor
            home.write(f"f{number}", b"new")
            asked = msgspec.msgpack.encode(messages.Wait(int(home.id), cursor))
            (line,) = [line async for line in connection.lines(WATCH, asked)]
            assert msgspec.json.decode(line, type=Waited).has_changes

    connection = Connection(office.url, office.device_token(office.bob), Limit(), Limit())
    connector = connection.rest.connector
    with closing(connection.rest), patch.object(connector, "connect", wraps=connector.connect) as c:
        trio.run(work)
    assert c.call_count == 1


@pytest.mark.parametrize("error", [Failure(Code.DISK, "broken"), KeyError("broken")])
def test_what_ends_a_stream_is_in_the_log(tmp_path, expected_logs, error) -> None:
    async def work(drives: Drives) -> None:
        ann = await drives.site.user(ANN)
        asked = messages.Wait(drives.home, await cursor_of(ann, drives.home))
        with patch.object(waits._Poll, "period", side_effect=error):
            [(_, line)] = await watched(drives, ann, asked)
        assert line.error == "internal"

    expected_logs("a sync stream", required=True)
    with_drives(tmp_path, work)
