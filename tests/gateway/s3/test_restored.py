"""Encrypted objects whose files were copied on a mount, or restored from a backup of it."""

import base64
import hashlib
import json
import re
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from dfs.files.encrypted import RECORD
from dfs.gateway.s3 import xml
from dfs.gateway.s3.auth.keys import Identity
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, SetAttributes, SetXattr
from fuse.handlers.ciphertext import CERTAIN_BYTES
from tests.gateway.s3.conftest import USERS, Client, Site
from tests.gateway.s3.inside import BUCKET, Headers, Inside, play_inside
from tests.support.s3_payloads import DATA, WAYS, to_read

SSE = "x-amz-server-side-encryption"
KEY = bytes(32)
CUSTOMER = {
    f"{SSE}-customer-algorithm": "AES256",
    f"{SSE}-customer-key": base64.b64encode(KEY).decode(),
    f"{SSE}-customer-key-md5": base64.b64encode(hashlib.md5(KEY).digest()).decode(),
}
HOW: dict[str, Headers] = {"ours": {SSE: "AES256"}, "named": {SSE: "aws:kms"}, "customer": CUSTOMER}
PACKED = hashlib.shake_256(b"").digest(5000)  # as a compressed file: it looks like an encrypted one


class Copies:
    """Makes copies of the object `k` as `cp -a` does, each under a name of its own."""

    def __init__(self, s: Inside) -> None:
        self._s, self._count = s, 0

    async def put(self, data: bytes, how: str) -> None:
        """Replace `k`."""
        await self._s.do("PUT", f"{BUCKET}/k", data, HOW[how])

    async def make(
        self,
        change: Callable[[bytes], bytes] = bytes,
        *,
        keeps_time: bool = False,
        is_old: bool = False,
    ) -> str:
        """The copy's key; `change` is made to its bytes.

        `is_old`: the object was stored by a version that remembered less of it.
        """
        s, self._count = self._s, self._count + 1
        name = f"copy-{self._count}"
        directory = (await s.parts.buckets.find("bucket")).directory
        source, files = (
            await s.client.lookup(directory, b"k"),
            s.parts.objects.files(Identity(ROOT)),
        )
        record, data = await files.record(source.inode), await files.read_all(source.inode)
        if is_old:
            told = json.loads(record)
            del told["mtime_ns"], told["sealed"]["begin"]
            record = json.dumps(told).encode()
        file = await s.client.create_file(Create(directory, name.encode(), 0o644, True, ROOT))
        await file.write(0, change(data))
        await file.close()
        await s.client.perform(SetXattr(file.inode, RECORD, record, 0, ROOT))
        if keeps_time:
            time = SetAttributes(file.inode, ROOT, mtime_ns=source.mtime_ns)
            await s.client.set_attributes(time)
        return name


async def answer(s: Inside, key: str, headers: Headers | None = None) -> bytes | str:
    """The object's bytes, or the code with which it is refused."""
    response = await s.ask("GET", f"{BUCKET}/{key}", headers=headers)
    if response.status >= 400:
        found = re.search(rb"<Code>(\w+)</Code>", response.body)
        assert found is not None
        return found[1].decode()
    if response.pieces is None:
        return response.body
    return b"".join([bytes(piece) async for piece in response.pieces])


@pytest.mark.parametrize("how", HOW)
def test_a_copy_has_the_plain_bytes(tmp_path: Path, how: str) -> None:
    key = CUSTOMER if how == "customer" else {}
    to_copy = {name.replace("x-amz-", "x-amz-copy-source-"): key[name] for name in key}

    async def scene(s: Inside) -> None:
        copies = Copies(s)
        for plain in (b"a", b"hello", DATA + DATA):
            await copies.put(plain, how)
            for keeps_time, is_old in ((False, False), (True, False), (False, True)):
                copy = await copies.make(keeps_time=keeps_time, is_old=is_old)
                head = await s.do("HEAD", f"{BUCKET}/{copy}", headers=key)
                ranged = {"range": "bytes=0-0", "if-match": head.headers["ETag"], **key}
                assert await answer(s, copy, ranged) == plain[:1]
                assert await answer(s, copy, key) == plain
                if how == "customer":
                    assert await answer(s, copy) == "InvalidRequest"
                source = {"x-amz-copy-source": f"{BUCKET}/{copy}"}
                await s.do("PUT", f"{BUCKET}/again", b"", source | to_copy)
                assert await answer(s, "again") == plain

    play_inside(tmp_path, scene)


def test_what_is_encrypted_in_part_is_not_served(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        copies = Copies(s)
        await copies.put(DATA, "ours")
        for change in (
            lambda data: data + b"a line more\n",
            lambda data: data[:-5],
            lambda data: data[:1000],
            lambda data: data[:500] + b"changed" + data[507:],
        ):
            for is_old in (False, True):
                copy = await copies.make(change, is_old=is_old)
                assert await answer(s, copy) == "InvalidObjectState"
                await s.do("PUT", f"{BUCKET}/{copy}", b"new")
                assert await answer(s, copy) == b"new"

    play_inside(tmp_path, scene)


@pytest.mark.parametrize("how", HOW)
def test_what_was_written_anew_on_a_mount_is_plain(tmp_path: Path, how: str) -> None:
    """Whoever replaces a file may give the new one the attributes of the old one."""

    async def scene(s: Inside) -> None:
        copies = Copies(s)
        await copies.put(DATA, how)
        for new in (b"", b"3\n", b"by hand\n", b"by hand\n" * 1000, PACKED):
            assert await answer(s, await copies.make(lambda _, new=new: new)) == new  # type: ignore[misc]
            if how != "customer" and new != PACKED:  # else earlier versions do not tell enough
                old = await copies.make(lambda _, new=new: new, is_old=True)  # type: ignore[misc]
                assert await answer(s, old) == new

    play_inside(tmp_path, scene)


def test_a_file_that_a_mount_adds_to_is_not_served_half_encrypted(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        await s.do("PUT", f"{BUCKET}/k", DATA, HOW["ours"])
        directory = (await s.parts.buckets.find("bucket")).directory
        inode = (await s.client.lookup(directory, b"k")).inode
        file = await s.client.open_file(inode, ROOT, write=True)
        await file.write(len(DATA), b"a line more\n")
        await file.sync()  # as the gateway has a mount do by asking for the file
        await file.close()
        assert await answer(s, "k") == "InvalidObjectState"

    play_inside(tmp_path, scene)


def test_a_copy_of_what_came_in_parts(tmp_path: Path) -> None:
    """One of which was sent again, so that it is encrypted with a key of its own."""

    async def scene(s: Inside) -> None:
        begun = await s.do("POST", f"{BUCKET}/k?uploads", headers=HOW["ours"])
        upload = xml.read(begun.body, "InitiateMultipartUploadResult")["UploadId"]
        place, parts = f"{BUCKET}/k?uploadId={upload}", []
        for number, data in ((1, bytes(5 << 20)), (3, b"sent before"), (3, DATA)):
            told = await s.do("PUT", f"{place}&partNumber={number}", data)
            parts.append({"PartNumber": number, "ETag": told.headers["ETag"]})
        document = xml.write("CompleteMultipartUpload", {"Part": [parts[0], parts[2]]})
        await s.do("POST", place, document)
        for is_old in (False, True):
            assert await answer(s, await Copies(s).make(is_old=is_old)) == bytes(5 << 20) + DATA
            await s.do("DELETE", f"{BUCKET}/copy-1")

    play_inside(tmp_path, scene)


def test_a_copy_that_is_an_old_version_comes_back_readable(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        copies = Copies(s)
        await copies.put(DATA, "ours")
        enabled = xml.write("VersioningConfiguration", {"Status": "Enabled"})
        await s.do("PUT", f"{BUCKET}?versioning", enabled)
        for is_old in (False, True):
            copy = await copies.make(is_old=is_old)
            newer = await s.do("PUT", f"{BUCKET}/{copy}", b"new")
            id_ = newer.headers["x-amz-version-id"]
            await s.do("DELETE", f"{BUCKET}/{copy}?versionId={id_}")
            assert await answer(s, copy) == DATA

    play_inside(tmp_path, scene)


@pytest.mark.mount
@pytest.mark.parametrize("way", ["ours", "customer"])
def test_copies_and_backups_of_a_mount(site: Site, alice: Client, bucket: str, way: str) -> None:
    alice.put_object(Bucket=bucket, Key="in/k", Body=DATA, **WAYS[way])
    top = site.mount / "s3" / bucket
    for command in (
        "cp -a in/k copied",
        "cp --preserve=xattr in/k with-a-new-time",
        "tar --xattrs --xattrs-include='*' -cf t in && mkdir back && "
        "tar --xattrs --xattrs-include='*' -xf t -C back && rm t",
    ):
        subprocess.run(command, shell=True, cwd=top, check=True)
    alice.put_object(Bucket=bucket, Key="plain", Body=b"old")
    for options in (["-p", "by-dfs"], ["--no-clone", "plain"]):
        site.dfs("cp", *options[:-1], f"/s3/{bucket}/in/k", f"/s3/{bucket}/{options[-1]}")
    for key in ("copied", "with-a-new-time", "back/in/k", "by-dfs", "plain"):
        read = site.client("alice", gateway=1).get_object(Bucket=bucket, Key=key, **to_read(way))
        assert read["Body"].read() == DATA, key


@pytest.mark.mount
def test_a_mount_spoils_no_object(site: Site, alice: Client, bucket: str) -> None:
    alice.put_object(Bucket=bucket, Key="plain", Body=DATA)
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    alice.put_bucket_encryption(
        Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [default]}
    )
    alice.put_object(Bucket=bucket, Key="k", Body=DATA)
    alice.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for key in "v", "d/v":
        alice.put_object(Bucket=bucket, Key=key, Body=DATA)

    def refuses(line: str, uid: int) -> bool:
        top = site.mount / "s3" / bucket
        done = subprocess.run(line, shell=True, cwd=top, user=uid, capture_output=True)
        return b"Operation not permitted" in done.stderr

    of_all = "echo more >>k", "echo new >v", "rm v", "mv v w", "mv k v", "mv d e"
    for line in (*of_all, "cat k", "echo more >>plain", "echo plain >new", "mkdir new"):
        assert refuses(line, USERS["alice"]), line
    assert all(refuses(line, 0) for line in of_all)
    assert not refuses("mkdir -m 777 restored", 0)
    assert refuses("echo plain >restored/new", USERS["alice"])
    for key in "kv":
        assert alice.get_object(Bucket=bucket, Key=key)["Body"].read() == DATA


@pytest.mark.mount
@pytest.mark.parametrize("size_bytes", [3, 5_000, 5 << 20])
def test_roots_copy_without_attributes_is_not_served_as_ciphertext(
    site: Site, alice: Client, bucket: str, tmp_path: Path, size_bytes: int
) -> None:
    data = hashlib.shake_256(b"plain").digest(size_bytes)
    alice.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    alice.put_object(Bucket=bucket, Key="k", Body=data, **WAYS["ours"])
    lines = {"cp": "cp k cp", "dd": "dd if=k of=dd status=none", "over": "echo 1 >over; cp k over"}
    if size_bytes >= CERTAIN_BYTES:
        lines |= {"piped": "cat k | cat >piped", "back": f"cp k {tmp_path}; cp {tmp_path}/k back"}
    for key, line in lines.items():
        subprocess.run(line, shell=True, cwd=site.mount / "s3" / bucket, check=True)
        assert alice.get_object(Bucket=bucket, Key=key)["Body"].read() == data, key
        alice.delete_object(Bucket=bucket, Key=key)
    (site.mount / "s3" / bucket / "plain").write_bytes(data)
    assert alice.get_object(Bucket=bucket, Key="plain")["Body"].read() == data


@pytest.mark.mount
def test_a_user_cannot_have_a_backup_decrypted(site: Site, alice: Client, bucket: str) -> None:
    alice.put_object(Bucket=bucket, Key="k", Body=DATA, **WAYS["ours"])
    top = site.mount / "s3" / bucket
    backup = (top / "k").read_bytes()
    subprocess.run("cat >mine", shell=True, cwd=top, user=USERS["alice"], input=backup, check=True)
    assert alice.get_object(Bucket=bucket, Key="mine")["Body"].read() == backup != DATA


@pytest.mark.mount
def test_a_copy_keeps_its_version_id_until_root_changes_it(
    site: Site, alice: Client, bucket: str, tmp_path: Path
) -> None:
    alice.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    version = alice.put_object(Bucket=bucket, Key="k", Body=b"one")["VersionId"]
    tar = f"tar --xattrs --xattrs-include='*' -f {tmp_path}/tar"
    line = f"cp -a k edited; echo two >edited; {tar} -c k; mkdir d; {tar} -x -C d"
    subprocess.run(["sh", "-ec", line], cwd=site.mount / "s3" / bucket, check=True)
    ids = [alice.head_object(Bucket=bucket, Key=key).get("VersionId") for key in ("d/k", "edited")]
    assert ids[0] == version != ids[1]


@pytest.mark.mount
@pytest.mark.parametrize("how", [{}, WAYS["customer"]], ids=["plain", "customer"])
def test_a_copy_of_an_empty_version_keeps_its_id_until_it_gets_bytes(
    site: Site, alice: Client, bucket: str, tmp_path: Path, how: dict[str, str]
) -> None:
    alice.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    version = alice.put_object(Bucket=bucket, Key="k", Body=b"", **how)["VersionId"]
    tar = f"tar --xattrs --xattrs-include='*' -f {tmp_path}/tar"
    line = f"cp -a k edited; echo two >edited; {tar} -c k; mkdir d; {tar} -x -C d"
    subprocess.run(["sh", "-ec", line], cwd=site.mount / "s3" / bucket, check=True)
    listed = alice.list_object_versions(Bucket=bucket)["Versions"]
    ids = {one["Key"]: one["VersionId"] for one in listed}
    assert ids == {"k": version, "d/k": version, "edited": "null"}
