"""Buckets whose directories people change, remove or restore on a mount."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from dfs.errors import Failure
from dfs.gateway.s3 import xml
from dfs.gateway.s3.store.buckets import DAY_NS, Bucket
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.operations import (
    Create,
    MakeDirectory,
    MakeSymlink,
    RemoveDirectory,
    SetAttributes,
    Unlink,
)
from tests.gateway.s3.inside import BUCKET, USERS, Inside, play_inside

TAGS = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
ALICE = Credentials(USERS["alice"], USERS["alice"])


class Mount:
    """The bucket's directory as people see it."""

    def __init__(self, s: Inside) -> None:
        self._s = s

    async def top(self) -> Attributes:
        return await self._s.client.lookup(self._s.client.root_inode, b"s3")

    async def directory(self, path: str = "") -> int:
        at = await self._s.client.lookup((await self.top()).inode, b"bucket")
        for name in path.encode().split(b"/") if path else ():
            at = await self._s.client.lookup(at.inode, name)
        return at.inode

    async def make(self, path: str) -> None:
        """`mkdir -p`."""
        at = await self.directory()
        for name in path.encode().split(b"/"):
            try:
                at = (await self._s.client.lookup(at, name)).inode
            except Failure:
                made = await self._s.client.perform(MakeDirectory(at, name, 0o755, ALICE))
                assert isinstance(made, Attributes)
                at = made.inode

    async def write(self, directory: str, name: bytes) -> None:
        operation = Create(await self.directory(directory), name, 0o644, True, ALICE)
        await (await self._s.client.create_file(operation)).close()

    async def names(self, path: str = "") -> list[bytes]:
        page, _ = await self._s.client.entries_after(await self.directory(path), b"", 100, b"")
        return [entry.name for entry in page]

    async def remove(self) -> None:
        """`rm -r` of the bucket's directory, which has only files."""
        inode = await self.directory()
        for name in await self.names():
            await self._s.client.perform(Unlink(inode, name, ROOT))
        top = await self.top()
        await self._s.client.perform(RemoveDirectory(top.inode, b"bucket", ROOT))


async def buckets(s: Inside) -> list[str]:
    told = xml.read((await s.do("GET", "/")).body, "ListAllMyBucketsResult")
    return [one["Name"] for one in xml.items((told.get("Buckets") or {}).get("Bucket"))]


def test_a_bucket_without_objects_can_be_deleted_whatever_directories_it_has(
    tmp_path: Path,
) -> None:
    async def scene(s: Inside) -> None:
        mount = Mount(s)
        await mount.make("2024/may/nothing")
        await mount.make("2024/june")
        await mount.write("2024/may", b"a.jpg")
        assert await s.refusal("DELETE", BUCKET) == "BucketNotEmpty"
        assert await mount.names("2024/may") == [b"a.jpg", b"nothing"]
        await s.do("DELETE", f"{BUCKET}/2024/may/a.jpg")
        assert await mount.names("2024") == [b"june", b"may"]  # which people have made
        inode = await mount.directory("2024/june")
        await s.client.perform(MakeSymlink(inode, b"link", b"target", ALICE))
        refused = await s.ask("DELETE", BUCKET)
        assert b"2024/june/link" in refused.body  # that no program sees
        await s.client.perform(Unlink(inode, b"link", ROOT))
        await s.do("DELETE", BUCKET)
        assert await buckets(s) == []

    play_inside(tmp_path, scene)


def test_the_key_of_an_empty_directory_removes_it(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        mount = Mount(s)
        await mount.make("a/b")
        await mount.make("c")
        await mount.write("c", b"k")
        await s.do("PUT", f"{BUCKET}/a/b/")
        for key in ("a/", "c/", "none/", "c/k/"):
            await s.do("DELETE", f"{BUCKET}/{key}")
        assert await mount.names() == [b"a", b"c"]
        for key in ("a/b/", "a/", "c/k", "c/"):
            await s.do("DELETE", f"{BUCKET}/{key}")
        assert await mount.names() == []

    play_inside(tmp_path, scene)


def test_a_bucket_that_was_removed_on_a_mount_leaves_its_name_free(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        await s.do("PUT", f"{BUCKET}/k", b"x")
        await s.do("PUT", f"{BUCKET}?acl", headers={"x-amz-acl": "public-read"})
        await Mount(s).remove()
        assert await buckets(s) == []
        for method, target in (("DELETE", ""), ("HEAD", "/k"), ("GET", "")):
            assert (await s.ask(method, BUCKET + target)).status == 404
        await s.do("PUT", BUCKET, user="bob")  # who gets nothing of what was alice's
        assert await s.refusal("GET", BUCKET) == "AccessDenied"
        await s.do("DELETE", BUCKET, user="bob")
        await s.do("PUT", BUCKET)
        assert await buckets(s) == ["bucket"]

    play_inside(tmp_path, scene)


def test_old_versions_outlast_the_directory(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        enabled = xml.write("VersioningConfiguration", {"Status": "Enabled"})
        await s.do("PUT", f"{BUCKET}?versioning", enabled)
        old = await s.do("PUT", f"{BUCKET}/k", b"old")
        await s.do("PUT", f"{BUCKET}/k", b"new")
        await Mount(s).remove()
        assert await s.refusal("PUT", BUCKET, user="bob") == "BucketAlreadyExists"
        await s.do("PUT", BUCKET)
        id_ = old.headers["x-amz-version-id"]
        assert await s.read(f"{BUCKET}/k?versionId={id_}") == b"old"
        await s.do("PUT", f"{BUCKET}/k", b"newer")

    play_inside(tmp_path, scene)


@pytest.mark.parametrize("known_by", ["", "birth", "age"])
def test_a_directory_that_is_restored_is_the_buckets(tmp_path: Path, known_by: str) -> None:
    """Also in another cluster, where the old one's number may be that of any directory."""

    async def scene(s: Inside) -> None:
        mount = Mount(s)
        await s.do("PUT", f"{BUCKET}?tagging", TAGS)
        await mount.remove()
        top = await mount.top()
        made = await s.client.perform(MakeDirectory(top.inode, b"bucket", 0o755, ROOT))
        assert isinstance(made, Attributes)
        assert (await s.ask("GET", BUCKET)).status == 404  # it is not alice's yet
        await s.client.set_attributes(SetAttributes(made.inode, ROOT, uid=ALICE.uid, gid=ALICE.gid))
        if known_by:
            other = await s.client.perform(MakeDirectory(top.inode, b"other", 0o755, ROOT))
            assert isinstance(other, Attributes)

            def change(bucket: Bucket) -> Bucket:
                moved = replace(bucket, directory=other.inode)
                if known_by == "age":  # all that earlier versions remember
                    moved.born_ns, moved.created_ns = 0, bucket.created_ns - 2 * DAY_NS
                return moved

            await s.parts.buckets.documents.change("bucket", change)
        await mount.write("", b"k")
        assert await s.read(f"{BUCKET}/k") == b""
        assert (await s.do("GET", f"{BUCKET}?tagging")).status == 200
        found = await s.client.attributes(made.inode)
        assert found.mode & 0o777 == 0o700

    play_inside(tmp_path, scene)
