"""A mount shows a bucket to those who may read all that is in it, and to nobody else."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from dfs.gateway.s3 import xml
from dfs.gateway.s3.auth.mount_access import Admitted
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes, SetXattr
from dfs.rules.namespace import acls
from tests.gateway.s3.inside import BUCKET, USERS, Inside, access_key, play_inside, policy
from tests.support.s3_directories import directory, rights

BOB = USERS["bob"]
READING = ["s3:GetObject", "s3:ListBucket"]
ALL = [*READING, "s3:PutObject", "s3:DeleteObject"]
ALLOWED: dict[str, Any] = {"Effect": "Allow", "Action": ALL}
OBJECTS = "arn:aws:s3:::bucket/"


@pytest.mark.parametrize(
    "bob", ["bob", str(BOB), f"{BOB:064x}", access_key("bob"), "arn:aws:iam::x:user/bob"]
)
def test_a_policy_lets_in_whom_it_names(tmp_path: Path, bob: str) -> None:
    async def scene(s: Inside) -> None:
        await s.do("PUT", f"{BUCKET}/old/x", b"x")
        await s.set_policy(ALLOWED | {"Principal": {"AWS": bob}})
        await s.do("PUT", f"{BUCKET}/new/deep/x", b"x")
        for names in ((), (b"old",), (b"new",), (b"new", b"deep")):
            assert rights(await directory(s, *names))["bob"] == "rwx"
            assert "w" not in rights(await directory(s, *names))["carol"]
        assert rights(await directory(s))["carol"] == ""
        await s.do("DELETE", f"{BUCKET}?policy")
        assert rights(await directory(s)) == {"bob": "", "carol": ""}
        assert rights(await directory(s, b"old")) == {"bob": "rx", "carol": "rx"}
        assert (await directory(s, b"old")).mode & 0o777 == 0o755

    play_inside(tmp_path, scene)


def test_who_may_only_write_does_so_through_s3_alone(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        await s.do("PUT", f"{BUCKET}/old/x", b"x")
        await s.set_policy(ALLOWED | {"Action": "s3:PutObject", "Principal": {"AWS": "bob"}})
        for key in ("k", "old/y", "new/deep/y", "bobs/own/y"):
            await s.do("PUT", f"{BUCKET}/{key}", b"y", user="bob")
            await s.do("PUT", f"{BUCKET}/{key}z", b"y")
            assert await s.refusal("GET", f"{BUCKET}/{key}z", user="bob") == "AccessDenied"
            assert await s.refusal("PUT", f"{BUCKET}/{key}", b"y", user="carol") == "AccessDenied"
        assert rights(await directory(s)) == {"bob": "", "carol": ""}
        assert (await directory(s, b"k")).uid == BOB
        assert (await directory(s, b"bobs")).uid == USERS["alice"]
        await s.do("DELETE", f"{BUCKET}?policy")
        await s.do("PUT", f"{BUCKET}/bobs/own/y", b"alice's")

    play_inside(tmp_path, scene)


BLOCK = xml.write("PublicAccessBlockConfiguration", {"RestrictPublicBuckets": "true"})
Step = tuple[str, str, bytes, dict[str, str]]
PUBLIC = {"x-amz-acl": "public-read"}
ANYBODY = {"Effect": "Allow", "Principal": "*", "Action": READING}
DENIED = {"Effect": "Deny", "Principal": {"AWS": "bob"}, "Action": "s3:Get*"}


def with_policy(*statements: dict[str, Any]) -> Step:
    return "PUT", "?policy", policy(*statements), {}


@pytest.mark.parametrize(
    "steps",
    [
        [("PUT", "/logo", b"", PUBLIC), ("DELETE", "/logo", b"", {})],
        [("PUT", "/logo", b"", PUBLIC), ("PUT", "/logo?acl", b"", {"x-amz-acl": "private"})],
        [("PUT", "/logo", b"", {"x-amz-grant-read": f'id="{BOB:064x}"'})],
        [("PUT", "?acl", b"", {"x-amz-grant-read": f'id="{BOB:064x}"'})],
        [("PUT", "?acl", b"", {"x-amz-acl": "public-read-write"})],
        [with_policy(ANYBODY), ("PUT", "?publicAccessBlock", BLOCK, {})],
        [with_policy(ANYBODY), with_policy(ANYBODY, DENIED)],
        [with_policy(ANYBODY), with_policy(ANYBODY, DENIED | {"Resource": f"{OBJECTS}private"})],
        [with_policy(ANYBODY), with_policy(ANYBODY | {"Resource": [OBJECTS[:-1], f"{OBJECTS}l*"]})],
        [with_policy(ANYBODY | {"Condition": {"StringEquals": {"aws:UserAgent": "mine"}}})],
        [with_policy(ANYBODY | {"Action": "s3:ListBucket"})],
        [with_policy(ANYBODY), ("DELETE", "?policy", b"", {})],
        [with_policy(ANYBODY)],
    ],
)
def test_nobody_reads_on_a_mount_what_s3_refuses_him(tmp_path: Path, steps: list[Step]) -> None:
    async def scene(s: Inside) -> None:
        await s.do("PUT", f"{BUCKET}/private", b"secret")
        for method, target, body, headers in steps:
            await s.do(method, f"{BUCKET}{target}", body, headers)
            for user, may_do in rights(await directory(s)).items():
                if "x" in may_do:
                    await s.do("GET", f"{BUCKET}/private", user=user)

    play_inside(tmp_path, scene)


def test_who_is_refused_from_now_on_is_outside_before(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scene(s: Inside) -> None:
        documents, seen = s.parts.buckets.documents, list[dict[str, str]]()
        change = documents.change

        async def changed(name: str, what: Callable[[Any], Any]) -> Any:
            seen.append(rights(await directory(s)))
            done = await change(name, what)
            seen.append(rights(await directory(s)))
            return done

        monkeypatch.setattr(documents, "change", changed)
        await s.set_policy(ANYBODY)
        assert seen == [{"bob": "", "carol": ""}] * 2
        assert rights(await directory(s)) == {"bob": "rx", "carol": "rx"}
        await s.set_policy(ALLOWED | {"Principal": {"AWS": "bob"}})
        assert seen[2:] == [{"bob": "rx", "carol": ""}] * 2
        assert rights(await directory(s)) == {"bob": "rwx", "carol": ""}

    play_inside(tmp_path, scene)


def test_what_an_earlier_version_has_opened_is_closed(tmp_path: Path) -> None:
    """There each writer owned the directories that were made for his objects."""

    async def scene(s: Inside) -> None:
        await s.do("PUT", f"{BUCKET}/bobs/k", b"secret")
        opened = Admitted(0o1, {BOB: 0o7}).packed()
        top, below = await directory(s), await directory(s, b"bobs")
        await s.client.perform(SetXattr(top.inode, acls.ACCESS, opened, 0, ROOT))
        await s.client.set_attributes(SetAttributes(below.inode, ROOT, uid=BOB, gid=BOB))
        assert rights(await directory(s)) == {"bob": "rwx", "carol": "x"}
        await s.parts.buckets.repair()
        assert rights(await directory(s)) == {"bob": "", "carol": ""}
        await s.do("PUT", f"{BUCKET}/bobs/k", b"new")
        await s.do("PUT", f"{BUCKET}/bobs/new", b"new")

    play_inside(tmp_path, scene)
