"""Jobs that cannot go on: their rights end, their gateway dies, or they ask for too much."""

import errno
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import pytest
import trio

from dfs.errors import os_failure
from dfs.files.trees import StoppedError
from dfs.gateway.accounts.tokens import digest_of
from dfs.gateway.web.gateway import Gateway
from dfs.gateway.web.jobs import job_records as records
from dfs.gateway.web.jobs.job_runner import Reported
from dfs.messages.trash import ListLost
from tests.conftest import ExpectedLogs
from tests.gateway.web.site import ANN, BOB, GUEST, Site, User, on_site
from tests.support.short_waits import advance_wall_time
from tests.support.web_files import as_volume
from tests.support.web_jobs import Jobs
from tests.support.web_reading import names, status


async def wide(site: Site, path: str, count: int) -> str:
    """Make a folder of folders. Each of these costs a gateway a request to the masters."""
    top = await site.folder(ANN, path)
    for number in range(count):
        await site.folder(ANN, f"{path}/{number:03}")
    return top


def slow_down(site: Site, gateway: str = "web-1") -> None:
    """Let a gateway's messages take so long that a small job lasts for seconds."""
    for master in site.scene.masters:
        site.scene.world.delay_link(gateway, master, 0.04)


@pytest.mark.three_masters
def test_a_job_ends_with_the_right_by_which_it_works(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, parts, jobs = await site.user(ANN, 1), site.gateways[1].parts, Jobs(site)
        top, to = await site.folder(ANN, "/ann/top"), await site.folder(BOB, "/bob/to")
        slow_down(site)

        async def is_stopped_by(user: User, end: Callable[[], Awaitable[object]]) -> bool:
            source = await wide(site, f"/ann/top/{jobs.new()[-4:]}", 30)
            order = {"do": "copy", "files": [source], "to": to}
            assert (await user.good("PUT", jobs.last, order))["state"] == "running"
            await end()
            while user.gateway.parts.jobs.running:
                await site.scene.clock.sleep(0.2)
            record = await parts.jobs.of(BOB.uid).read(jobs.last.removeprefix("jobs/"))
            return record is not None and record.job.state == "stopped"

        async def share() -> str:
            made = await ann.good("POST", f"files/{top}/share", {"users": ["bob"]})
            return f"shares/{made['shares'][0]['share_id']}"

        bob, first = await site.user(BOB), await share()
        assert await is_stopped_by(bob, partial(ann.good, "DELETE", first))
        await share()
        token = digest_of(bob.headers["authorization"].split()[1])
        assert await is_stopped_by(bob, partial(parts.tokens.documents.remove, token))
        cookie = await parts.sessions.begin(BOB.uid, "", "")
        bob.headers = {"cookie": f"__Host-dfs={cookie}", "sec-fetch-site": "same-origin"}
        assert await is_stopped_by(bob, partial(parts.sessions.end_all, BOB.uid))
        for uid in (ANN.uid, BOB.uid):
            disable = partial(parts.accounts.set, uid, enabled=False)
            assert await is_stopped_by(await site.user(BOB), disable)
            await parts.accounts.set(uid, enabled=True)

    on_site(tmp_path, work)


def test_work_stops_before_other_gateways_take_it_for_stopped(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        clock, progress = site.scene.clock, Reported(site.mount.shared.env)
        await clock.sleep(records.SILENT_NS / 2e9 + 1)
        progress.recorded(site.mount.shared.env.clock.wall_ns())
        with pytest.raises(StoppedError):
            await progress.check()

    on_site(tmp_path, work)


@pytest.mark.three_masters
def test_a_move_whose_gateway_has_died_cannot_replace_its_own_copy(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("session|web-3: ")  # of the gateway that dies

    async def work(site: Site) -> None:
        ann, jobs, clock = await site.user(ANN), Jobs(site), site.scene.clock
        top, to = await wide(site, "/ann/top", 12), await as_volume(site, "/ann/to")
        order = {"do": "move", "files": [top], "to": to}
        with trio.CancelScope() as life:
            async with site.scene.mount("web-3") as client, trio.open_nursery() as nursery:
                doomed = User(Gateway(client.shared.env, client), ann.headers)
                slow_down(site, "web-3")
                nursery.start_soon(doomed.ask, "PUT", jobs.new(), order)
                while len(await names(ann, top)) == 12:
                    await clock.sleep(0.05)
                life.cancel()
        await advance_wall_time(clock, records.SILENT_NS / 1e9 + 1)
        assert (await ann.good("PUT", jobs.last, order))["state"] == "stopped"
        assert 0 < len(await names(ann, top)) < 12
        for do, how in (("move", "replace"), ("copy", "replace"), ("move", "fail")):
            assert await jobs.codes(ann, do, top, to=to, on_conflict=how) == ["source_stays"]
        copy = await ann.good("GET", "files?path=/ann/to/top")
        assert len(await names(ann, copy["file_id"])) == 12

    on_site(tmp_path, work)


@pytest.mark.three_masters
def test_deleting_one_folder_can_be_stopped(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, there, jobs = await site.user(ANN), await site.user(ANN, 1), Jobs(site)
        top = await wide(site, "/ann/top", 40)
        slow_down(site)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ann.good, "PUT", jobs.new(), {"do": "delete", "files": [top]})
            while len(await names(there, top)) == 40:
                await site.scene.clock.sleep(0.05)
            await there.good("DELETE", jobs.last)
        job = await jobs.end(there)
        assert (job["state"], [one["code"] for one in job["failed"]]) == ("stopped", ["incomplete"])
        gone = (await there.good("GET", "trash"))["kept"]
        assert 0 < len(gone) == 40 - len(await names(there, top))

    on_site(tmp_path, work)


def test_jobs_keep_little_and_log_what_they_cannot_explain(
    tmp_path: Path, expected_logs: ExpectedLogs, caplog: pytest.LogCaptureFixture
) -> None:
    async def work(site: Site) -> None:
        ann, guest, jobs = await site.user(ANN), await site.user(GUEST), Jobs(site)
        assert await status(guest, "PUT", jobs.new(), {"do": "size", "files": ["x" * 400]}) == 400
        job = await jobs.do(guest, "restore", *["x" * 400] * (records.FAILED_MAX + 5))
        assert (len(job["failed"]), job["more_failed"]) == (records.FAILED_MAX, 5)

        top, small = await wide(site, "/ann/top", 8), await wide(site, "/ann/small", 2)
        budget = ann.gateway.parts.jobs.budget = records.Budget(most=10, small=3)
        other = records.Claim(budget)
        for _ in range(5):
            other.add()
        assert await status(ann, "DELETE", f"files/{top}") == 429
        assert await jobs.codes(ann, "size", top, small) == ["too_many"]
        other.release()
        assert not await jobs.codes(ann, "delete", top)
        assert budget.held == 0

        expected_logs("job delete: .*nput/output")
        site.scene.doors.refuse(os_failure(errno.EIO), ListLost)
        assert await jobs.codes(ann, "delete", small) == ["internal"]
        assert "nput/output" in caplog.text

    on_site(tmp_path, work)
