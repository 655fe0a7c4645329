"""What is locked stays, whatever is put, removed or written over it."""

import random
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import trio

from dfs.gateway.s3.times import iso_time
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, Unlink
from tests.gateway.s3.inside import BUCKET, Inside, play_inside
from tests.support.short_waits import advance_wall_time

LATER = "2099-01-01T00:00:00Z"
KEY = f"{BUCKET}/k"
HOLD = b"<LegalHold><Status>ON</Status></LegalHold>"


def retained(mode: str) -> dict[str, str]:
    return {"x-amz-object-lock-mode": mode, "x-amz-object-lock-retain-until-date": LATER}


def play_locking(tmp_path: Path, scene: Callable[[Inside], Awaitable[None]]) -> None:
    play_inside(tmp_path, scene, {"x-amz-bucket-object-lock-enabled": "true"})


def test_a_policy_may_forbid_to_set_governance_aside(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        put = await s.do("PUT", KEY, b"x", retained("GOVERNANCE"))
        version = f"{KEY}?versionId={put.headers['x-amz-version-id']}"
        aside = {"x-amz-bypass-governance-retention": "true"}
        resource = "arn:aws:s3:::bucket/*"
        await s.set_policy({"Action": "s3:BypassGovernanceRetention", "Resource": resource})
        assert await s.refusal("DELETE", version, b"", aside) == "AccessDenied"
        await s.do("DELETE", f"{BUCKET}?policy")
        await s.do("DELETE", version, b"", aside)

    play_locking(tmp_path, scene)


@pytest.mark.parametrize("lock", [retained("COMPLIANCE"), {"x-amz-object-lock-legal-hold": "ON"}])
def test_a_locked_directory_is_not_replaced(tmp_path: Path, lock: dict[str, str]) -> None:
    async def scene(s: Inside) -> None:
        await s.do("PUT", f"{BUCKET}/d/", b"old", lock)
        assert await s.refusal("PUT", f"{BUCKET}/d/", b"new") == "AccessDenied"
        assert await s.refusal("DELETE", f"{BUCKET}/d/") == "AccessDenied"
        assert await s.read(f"{BUCKET}/d/") == b"old"

    play_locking(tmp_path, scene)


def test_a_held_null_version_is_not_replaced_by_the_next(tmp_path: Path) -> None:
    """There can be one of that name, and a mount makes another."""

    async def scene(s: Inside) -> None:
        directory = (await s.parts.buckets.find("bucket")).directory

        async def write_by_hand(data: bytes) -> None:
            file = await s.client.create_file(Create(directory, b"k", 0o644, True, ROOT))
            await file.write(0, data)
            await file.close()

        await write_by_hand(b"held")
        await s.do("PUT", f"{KEY}?legal-hold", HOLD)
        await s.do("PUT", KEY, b"newer")
        await s.client.perform(Unlink(directory, b"k", ROOT))
        await write_by_hand(b"by hand")
        assert await s.refusal("PUT", KEY, b"newest") == "AccessDenied"
        assert await s.read(KEY) == b"by hand"
        await s.do("DELETE", f"{KEY}?versionId=null")
        assert await s.read(f"{KEY}?versionId=null") == b"held"
        assert b"ON" in await s.read(f"{KEY}?legal-hold&versionId=null")

    play_locking(tmp_path, scene)


@pytest.mark.parametrize("before", [{}, retained("GOVERNANCE")])
def test_a_hold_that_comes_before_the_removal_wins(tmp_path: Path, before: dict[str, str]) -> None:
    async def scene(s: Inside) -> None:
        old = (await s.do("PUT", KEY, b"old", before)).headers["x-amz-version-id"]
        await s.do("PUT", KEY, b"new")
        versions, bucket = s.parts.versions, await s.parts.buckets.find("bucket")
        (judged,) = await versions.of_key(bucket, "k")
        await s.do("PUT", f"{KEY}?legal-hold&versionId={old}", HOLD)
        assert not await versions.remove(bucket, judged)
        assert await s.read(f"{KEY}?versionId={old}") == b"old"
        assert await s.refusal("DELETE", f"{KEY}?versionId={old}") == "AccessDenied"

    play_locking(tmp_path, scene)


@pytest.mark.parametrize("is_current", [False, True])
def test_a_version_is_removed_or_held_and_never_both(tmp_path: Path, is_current: bool) -> None:
    async def scene(s: Inside) -> None:
        chance, answers = random.Random(5), Counter[tuple[int, int]]()
        for _ in range(20):
            ids = [(await s.do("PUT", KEY)).headers["x-amz-version-id"] for _ in range(2)]
            target = f"{KEY}?versionId={ids[is_current]}"
            status: dict[str, int] = {}

            async def ask(method: str, target: str, data: bytes, status: dict[str, int]) -> None:
                await s.parts.env.clock.sleep(chance.uniform(0, 0.005))
                status[method] = (await s.ask(method, target, data)).status

            async with trio.open_nursery() as nursery:
                nursery.start_soon(ask, "DELETE", target, b"", status)
                nursery.start_soon(ask, "PUT", f"{target}&legal-hold", HOLD, status)
            answers[status["DELETE"], status["PUT"]] += 1
        assert answers.keys() == {(204, 404), (403, 200)}, answers

    play_locking(tmp_path, scene)


def test_a_retention_ends_with_time_and_not_with_a_jump_of_the_clocks(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        clock, versions = s.parts.env.clock, []
        for seconds in (5, 3600):
            until = iso_time(clock.wall_ns() + seconds * 10**9)
            headers = retained("COMPLIANCE") | {"x-amz-object-lock-retain-until-date": until}
            put = await s.do("PUT", KEY, b"x", headers)
            versions.append(f"{KEY}?versionId={put.headers['x-amz-version-id']}")
        await clock.sleep(6)
        await s.do("DELETE", versions[0])
        await advance_wall_time(clock, 7200)
        assert await s.refusal("DELETE", versions[1]) == "AccessDenied"
        assert await s.refusal("PUT", f"{versions[1]}&retention", b"<Retention/>") == "AccessDenied"

    play_locking(tmp_path, scene)
