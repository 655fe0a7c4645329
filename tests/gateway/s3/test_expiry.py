"""What goes by itself, and when; files that come with an old time among it."""

from pathlib import Path

import pytest
import trio

from dfs.gateway.common.election import Holder
from dfs.gateway.s3.auth.keys import Identity
from dfs.gateway.s3.store.documents import Documents
from dfs.gateway.s3.store.expiry import Expiry
from dfs.gateway.s3.store.files import Files
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import SetAttributes
from dfs.rules.namespace.paths import HIDDEN
from tests.conftest import ExpectedLogs
from tests.gateway.s3.simulated import BUCKET, KEY, VERSIONED, Program, run
from tests.simulation.cluster import Knobs
from tests.support.short_waits import advance_wall_time

LONG_AGO_NS = 10**18
DAY_S = 2.0  # here
DOUBT_S = 300.0
RULES = b"""<LifecycleConfiguration><Rule><Status>Enabled</Status><Prefix></Prefix>
<Expiration><Days>30</Days></Expiration>
<NoncurrentVersionExpiration><NoncurrentDays>10</NoncurrentDays></NoncurrentVersionExpiration>
</Rule></LifecycleConfiguration>"""


async def put_thrice(program: Program) -> None:
    """Twice by S3, and then by hand."""
    await program.good("PUT", "?versioning", VERSIONED)
    for data in (b"1", b"2"):
        await program.good("PUT", "/k", data)
    await program.write_by_hand("k", b"by hand", LONG_AGO_NS)


async def left_over_time(program: Program) -> list[int]:
    """How many versions of the key there are, looked at four times, twelve days apart."""
    found = []
    for _ in range(4):
        await program.expire(DAY_S)
        found.append(len(await program.versions("k")))
        await advance_wall_time(program.env.clock, 11 * DAY_S)
    return found


def test_what_comes_with_an_old_time_counts_from_when_it_came(tmp_path: Path) -> None:
    async def scenario(one: Program, _: Program) -> None:
        await put_thrice(one)
        await one.good("PUT", "?lifecycle", RULES)
        assert await left_over_time(one) == [
            2,
            1,
            1,
            2,
        ]  # at last there is a delete marker, and what it hides

    run(tmp_path, scenario)


def test_a_delete_marker_that_hides_nothing_goes_when_an_object_would(tmp_path: Path) -> None:
    async def scenario(one: Program, _: Program) -> None:
        await one.good("PUT", "?versioning", VERSIONED)
        await one.good("PUT", "/k", b"1")
        await one.good("DELETE", "/k")
        await one.good("PUT", "?lifecycle", RULES)
        assert await left_over_time(one) == [2, 1, 1, 0]

    run(tmp_path, scenario)


def test_a_jump_of_all_clocks_expires_nothing_while_the_masters_doubt_it(tmp_path: Path) -> None:
    abort = b"<AbortIncompleteMultipartUpload><DaysAfterInitiation>7</DaysAfterInitiation>"
    rules = RULES.replace(b"</Rule>", abort + b"</AbortIncompleteMultipartUpload></Rule>")
    day_s = 86_400

    async def scenario(one: Program, _: Program) -> None:
        async def left() -> tuple[int, int]:
            await one.expire(day_s)
            return len(await one.names()), (await one.good("GET", "?uploads")).count(b"<Upload>")

        await one.good("PUT", "/k", b"data")
        await one.good("POST", "/large?uploads")
        await one.good("PUT", "?lifecycle", rules)
        before = await left()
        await advance_wall_time(one.env.clock, 365 * day_s)
        assert await left() == before
        await advance_wall_time(one.env.clock, DOUBT_S)  # too short for another jump
        assert await left() == (0, 0)

    run(tmp_path, scenario, knobs=Knobs(clock_doubt_s=DOUBT_S))


def test_what_comes_with_an_old_time_is_the_newest_old_version(tmp_path: Path) -> None:
    async def scenario(one: Program, _: Program) -> None:
        await put_thrice(one)
        await one.good("PUT", "/k", b"3")
        newest, after, first = [id_ for id_, _ in await one.versions("k")]
        assert after == "null" != first
        await one.good("DELETE", f"/k?versionId={newest}")
        assert await one.good("GET", "/k") == b"by hand"

    run(tmp_path, scenario)


def test_directories_of_objects_that_never_came_go(tmp_path: Path) -> None:
    async def scenario(one: Program, two: Program) -> None:
        objects = one.gateway.parts.objects
        bucket = await one.gateway.parts.buckets.find(BUCKET)
        await one.good("PUT", "/mine/x/y")
        await one.good("PUT", "/mine/")
        await one.good("DELETE", "/mine/x/y")
        files = objects.files(Identity(Credentials(7, 7)))
        new = await objects.begin(files, bucket, "left/over/k")
        await files.unlink(new.directory, new.name)  # its gateway has died
        await new.file.close()
        assert await two.names() == ["left", "mine"]
        await two.expire(DAY_S)
        assert await two.names() == ["mine"]

    run(tmp_path, scenario)


@pytest.mark.parametrize("days", ["4000000", "1" + 400 * "0"])
def test_a_rule_may_mean_never(tmp_path: Path, days: str) -> None:
    """Neither those who read the objects notice, nor the gateways, which would all end."""

    async def scenario(one: Program, _: Program) -> None:
        await one.good("PUT", "/k", b"data")
        await one.good("PUT", "?lifecycle", RULES.replace(b"30", days.encode()))
        await one.expire(DAY_S)
        assert await one.good("GET", "/k") == b"data"

    run(tmp_path, scenario)


def test_what_a_killed_gateway_has_begun_to_write_goes(tmp_path: Path) -> None:
    async def scenario(one: Program, _: Program) -> None:
        keys, files = one.gateway.parts.keys, Files(one.env, one.client, ROOT)
        folder = (await one.client.lookup(one.client.root_inode, HIDDEN)).inode
        new = (await files.create(folder))[1]
        old, file = await files.create(folder)
        for each in (file, new):
            await each.close()
        await one.client.set_attributes(SetAttributes(file.inode, ROOT, mtime_ns=LONG_AGO_NS))
        await one.expire(DAY_S)
        assert await files.child(folder, old) is None
        page = (await files.entries_after(folder, HIDDEN, 1000))[0]
        assert new.inode in [entry.attributes.inode for entry in page]
        assert await keys.find(KEY) is not None

    run(tmp_path, scenario)


def test_a_rule_that_cannot_be_carried_out_ends_no_gateway(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs
) -> None:
    """The next one would take its turn, and end as well."""
    expected_logs("the job lifecycle-rules has failed")
    passes = list[int]()

    async def fail(_: Expiry) -> None:
        passes.append(1)
        raise OverflowError

    monkeypatch.setattr(Expiry, "pass_once", fail)

    async def scenario(one: Program, _: Program) -> None:
        holders = Documents(one.env, one.client, Holder, "state")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Expiry(one.gateway.parts, holders, DAY_S).job.run)
            await one.env.clock.sleep(DAY_S)
            nursery.cancel_scope.cancel()
        assert len(passes) > 1

    run(tmp_path, scenario)
