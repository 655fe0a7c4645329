"""In a directory that was made a bucket, S3 replaces the bytes of files, and nothing else."""

from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from dfs.gateway.s3 import xml
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.operations import Create, MakeDirectory, SetAttributes, SetXattr, Unlink
from dfs.rules.namespace import acls
from dfs.rules.namespace.acls import AclEntry
from tests.gateway.s3.inside import USERS, Inside, play_inside, policy
from tests.support.s3_payloads import form

MINE = "/mine"
BOB, CAROL = USERS["bob"], USERS["carol"]
NO_ID = 2**32 - 1
BOB_WRITES = acls.pack(
    (
        AclEntry(acls.OWNER, 0o6, NO_ID),
        AclEntry(acls.USER, 0o6, BOB),
        AclEntry(acls.GROUP_OWNER, 0o4, NO_ID),
        AclEntry(acls.MASK, 0o6, NO_ID),
        AclEntry(acls.OTHERS, 0, NO_ID),
    )
)
Replace = Callable[[Inside], Awaitable[object]]


class Directory:
    """Carol's, with a file of hers."""

    def __init__(self, s: Inside, inode: int) -> None:
        self._s, self.inode = s, inode

    async def file(self, name: bytes = b"k") -> Attributes:
        return await self._s.client.lookup(self.inode, name)

    async def write(self, name: bytes, data: bytes) -> int:
        carol = Credentials(CAROL, CAROL)
        file = await self._s.client.create_file(Create(self.inode, name, 0o644, True, carol))
        await file.write(0, data)
        await file.close()
        return file.inode

    async def names(self) -> list[bytes]:
        page, _ = await self._s.client.entries_after(self.inode, b"", 100, b"")
        return [entry.name for entry in page]


async def mounted(s: Inside, mode: int = 0o755) -> Directory:
    """A bucket of that directory."""
    root, carol = s.client.root_inode, Credentials(CAROL, CAROL)
    made = await s.client.perform(MakeDirectory(root, b"mine", mode, ROOT))
    assert isinstance(made, Attributes)
    await s.client.set_attributes(SetAttributes(made.inode, ROOT, uid=CAROL, gid=CAROL))
    directory = Directory(s, made.inode)
    inode = await directory.write(b"k", b"old")
    await s.client.perform(SetXattr(inode, b"user.note", b"mine", 0, carol))
    await s.client.perform(SetXattr(inode, acls.ACCESS, BOB_WRITES, 0, carol))
    await s.parts.buckets.adopt("mine", made.inode, CAROL)
    return directory


async def put(s: Inside) -> None:
    await s.do("PUT", f"{MINE}/k", b"x", user="bob")


async def copy(s: Inside) -> None:
    await s.do("PUT", "/bucket/x", b"x", user="root")
    await s.do("PUT", "/bucket?policy", policy({"Effect": "Allow", "Action": "s3:GetObject"}))
    await s.do("PUT", f"{MINE}/k", b"", {"x-amz-copy-source": "bucket/x"}, user="bob")


async def upload(s: Inside, times: int = 1) -> None:
    begun = await s.do("POST", f"{MINE}/k?uploads", user="bob")
    told = xml.read(begun.body, "InitiateMultipartUploadResult")
    place = f"{MINE}/k?uploadId={told['UploadId']}"
    for _ in range(times):
        part = await s.do("PUT", f"{place}&partNumber=1", b"x", user="bob")
    parts = {"Part": {"PartNumber": 1, "ETag": part.headers["ETag"]}}
    await s.do("POST", place, xml.write("CompleteMultipartUpload", parts), user="bob")


async def upload_again(s: Inside) -> None:
    """So that the object is put together in a new file."""
    await upload(s, times=2)


async def send_form(s: Inside) -> None:
    allowed = {"Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::mine/*"}
    await s.do("PUT", f"{MINE}?policy", policy(allowed), user="carol")
    inode = (await s.client.lookup((await s.parts.buckets.find("mine")).directory, b"k")).inode
    await s.client.set_attributes(SetAttributes(inode, ROOT, mode=0o666))
    data, headers = form({})
    await s.do("POST", MINE, data, headers, user="")


@pytest.mark.parametrize("replace", [put, copy, upload, upload_again, send_form])
def test_who_may_write_the_file_replaces_its_bytes_alone(tmp_path: Path, replace: Replace) -> None:
    """Also where he may not change the directory."""

    async def scene(s: Inside) -> None:
        directory = await mounted(s)
        old = await directory.file()
        await replace(s)
        new = await directory.file()
        assert await s.read(f"{MINE}/k", user="bob") == b"x"
        assert (new.uid, new.gid) == (CAROL, CAROL)
        if replace is not send_form:  # which needs a file that everybody may write to
            assert (new.mode, new.acl) == (old.mode, old.acl)
            assert await s.refusal("PUT", f"{MINE}/k", b"y", user="alice") == "AccessDenied"
        assert await s.client.get_xattr(new.inode, b"user.note", ROOT) == b"mine"
        assert await directory.names() == [b"k"]
        assert await s.refusal("PUT", f"{MINE}/new", b"y", user="bob") == "AccessDenied"

    play_inside(tmp_path, scene)


def test_who_may_only_change_the_directory_has_a_file_of_his_own_there(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        directory = await mounted(s, 0o777)
        for mode in (0o600, 0o444, 0o4755):
            inode = (await directory.file()).inode
            await s.client.set_attributes(
                SetAttributes(inode, ROOT, mode=mode, uid=CAROL, gid=CAROL)
            )
            await s.client.perform(SetXattr(inode, acls.ACCESS, b"", 0, ROOT))
            await s.do("PUT", f"{MINE}/k", b"x", user="alice")
            new = await directory.file()
            assert (new.uid, new.mode & 0o7777, new.acl) == (USERS["alice"], mode & 0o777, b"")

    play_inside(tmp_path, scene)


def test_a_version_that_comes_back_is_as_hidden_as_the_newer_one(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        directory = await mounted(s)
        enabled = xml.write("VersioningConfiguration", {"Status": "Enabled"})
        await s.do("PUT", f"{MINE}?versioning", enabled, user="carol")
        ids = []
        for data in (b"first", b"second"):
            told = await s.do("PUT", f"{MINE}/k", data, user="carol")
            ids.append(told.headers["x-amz-version-id"])
        inode = (await directory.file()).inode
        await s.client.perform(SetXattr(inode, acls.ACCESS, b"", 0, ROOT))
        await s.client.set_attributes(SetAttributes(inode, ROOT, mode=0o600))
        await s.do("DELETE", f"{MINE}/k?versionId={ids[1]}", user="carol")
        assert await s.read(f"{MINE}/k", user="carol") == b"first"
        back = await directory.file()
        assert (back.uid, back.mode & 0o7777, back.acl) == (CAROL, 0o600, b"")
        assert await s.client.get_xattr(back.inode, b"user.note", ROOT) == b"mine"

    play_inside(tmp_path, scene)


def test_an_upload_is_as_hidden_as_what_it_replaces(tmp_path: Path) -> None:
    """And no more than any new file where there is nothing to replace in the end."""

    async def scene(s: Inside) -> None:
        directory = await mounted(s)
        begun = await s.do("POST", f"{MINE}/k?uploads", user="carol")
        told = xml.read(begun.body, "InitiateMultipartUploadResult")
        place = f"{MINE}/k?uploadId={told['UploadId']}"
        part = await s.do("PUT", f"{place}&partNumber=1", b"x", user="carol")
        await s.do("PUT", f"{place}&partNumber=1", b"x", user="carol")
        hidden = [await directory.file(name) for name in await directory.names() if name != b"k"]
        assert [file.mode & 0o777 for file in hidden] == [0o600] * 2
        await s.client.perform(Unlink(directory.inode, b"k", ROOT))
        parts = {"Part": {"PartNumber": 1, "ETag": part.headers["ETag"]}}
        await s.do("POST", place, xml.write("CompleteMultipartUpload", parts), user="carol")
        assert (await directory.file()).mode & 0o777 == 0o644
        assert await directory.names() == [b"k"]

    play_inside(tmp_path, scene)
