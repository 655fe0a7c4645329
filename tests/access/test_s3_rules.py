"""What only S3 may do with the files of a bucket, by every other way in."""

from unittest.mock import AsyncMock

import pytest

from dfs.client import snapshots
from dfs.files.s3_rules import ENCRYPTS
from dfs.gateway.s3.store import versioned
from dfs.library.backend import OpenFlags
from dfs.messages.common import ROOT
from dfs.messages.operations import RemoveXattr
from tests.access.refusals import ENCRYPTING, library, refuse
from tests.access.rig import VERSIONED, simulated
from tests.gateway.web.site import ANN


@simulated
async def test_only_s3_destroys_a_version(rig):
    await rig.do("PUT", "/box?versioning", VERSIONED)
    await rig.do("PUT", "/box/d/k", b"older")
    await snapshots.create(rig.client, b"then")
    id_ = (await rig.do("PUT", "/box/d/k", b"first")).headers["x-amz-version-id"]
    await rig.site.put(ANN, "/s3/box/other", b"other")
    fs, ann = library(rig), await rig.site.user(ANN, directory=1)
    await refuse(
        lambda: fs.open(b"/s3/box/d/k", OpenFlags(writes=True)),
        lambda: fs.rename(b"/s3/box/d/k", b"/s3/box/new", replace=False),
        lambda: fs.rename(b"/s3/box/other", b"/s3/box/d/k", replace=True),
        lambda: fs.restore(b"/s3/box/d/k", "@then"),
    )
    for request in (
        ("PUT", "content/s3/box/d/k", b"new"),
        ("DELETE", "content/s3/box/d/k"),
        ("DELETE", "content/s3/box/d"),
        ("PUT", "/dav/s3/box/d/k", b"new"),
        ("DELETE", "/dav/s3/box/d/k"),
    ):
        assert (await ann.ask(*request)).status == 403, request
    assert (await rig.do("GET", f"/box/d/k?versionId={id_}")).body == b"first"
    await ann.good("DELETE", "content/s3/box/other")


@pytest.mark.parametrize("made_by", ["S3", "a mount", "an earlier release"])
@simulated
async def test_no_rename_of_a_directory_moves_a_version(rig, monkeypatch, made_by):
    await rig.do("PUT", "/box?versioning", VERSIONED)
    fs, ann = library(rig), await rig.site.user(ANN, directory=1)
    if made_by != "S3":
        await rig.site.folder(ANN, "/s3/box/a")
        await rig.site.folder(ANN, "/s3/box/a/b")
    with monkeypatch.context() as patch:
        if made_by == "an earlier release":
            patch.setattr(versioned, "mark_path", AsyncMock())
        id_ = (await rig.do("PUT", "/box/a/b/k", b"first")).headers["x-amz-version-id"]
    if made_by == "an earlier release":
        await rig.buckets.repair()
    await rig.site.put(ANN, "/s3/box/a/other", b"no version")
    await refuse(
        lambda: fs.rename(b"/s3/box/a", b"/s3/box/c", replace=False),
        lambda: fs.rename(b"/s3/box/a/b", b"/out", replace=False),
    )
    folder = (await ann.good("GET", "files?path=/s3/box/a"))["file_id"]
    assert (await ann.ask("PATCH", f"files/{folder}", {"file_name": "c"})).status == 403
    moved = await ann.ask("MOVE", "/dav/s3/box/a", destination="/dav/s3/box/c")
    assert moved.status == 403
    await fs.rename(b"/s3/box", b"/s3/moved", replace=False)  # no key changes
    assert (await rig.do("GET", f"/box/a/b/k?versionId={id_}")).body == b"first"
    await rig.do("DELETE", "/box/a/b/k")
    await fs.rename(b"/s3/moved/a", b"/s3/moved/c", replace=False)


@simulated
async def test_a_version_id_ends_if_an_older_client_changes_its_bytes(rig):
    await rig.do("PUT", "/box?versioning", VERSIONED)
    id_ = (await rig.do("PUT", "/box/k", b"first")).headers["x-amz-version-id"]
    file = await rig.client.open_file((await rig.find("/s3/box/k")).inode, ROOT, write=True)
    await file.write(0, b"other")
    await file.close()
    await library(rig).rename(b"/s3/box/k", b"/s3/box/l", replace=False)
    assert id_.encode() not in (await rig.do("GET", "/box?versions")).body
    await rig.do("PUT", "/box/l", b"third")
    assert await rig.ann.tries("GET", f"/box/l?versionId={id_}") == "NoSuchVersion"
    assert (await rig.do("GET", "/box/l?versionId=null")).body == b"other"


@simulated
async def test_the_files_of_a_removed_bucket_are_ordinary_ones(rig):
    await rig.do("PUT", "/box?versioning", VERSIONED)
    await rig.do("PUT", "/box/k", b"first")
    await rig.buckets.documents.remove("box")
    await library(rig).rename(b"/s3/box/k", b"/s3/box/l", replace=False)


@simulated
async def test_only_s3_adds_files_to_a_bucket_that_encrypts(rig):
    await rig.do("PUT", "/box/old/k", b"plain")
    await rig.do("PUT", "/box?encryption", ENCRYPTING)
    await rig.do("PUT", "/box/new/k", b"first")
    await snapshots.create(rig.client, b"then")
    await rig.do("PUT", "/box/new/k", b"second")
    await rig.site.put(ANN, "/outside", b"plain")
    fs, ann = library(rig), await rig.site.user(ANN, directory=1)
    await refuse(
        lambda: fs.open(b"/s3/box/new/k", OpenFlags(writes=True)),
        lambda: fs.open(b"/s3/box/old/k", OpenFlags(writes=True)),
        lambda: fs.open(b"/s3/box/added", OpenFlags(writes=True, creates=True)),
        lambda: fs.mkdir(b"/s3/box/added"),
        lambda: fs.rename(b"/outside", b"/s3/box/old/added", replace=False),
        lambda: fs.rename(b"/s3/box/old", b"/old", replace=False),
    )
    for path in ("added", "old/added", "new/added", "new/k"):
        assert (await ann.ask("PUT", f"content/s3/box/{path}", b"plain")).status == 403, path
    await fs.restore(b"/s3/box/new/k", "@then")
    assert (await rig.do("GET", "/box/new/k")).body == b"first"
    await rig.do("DELETE", "/box?encryption")
    for path in ("added", "old/added", "new/added"):
        await ann.good("PUT", f"content/s3/box/{path}", b"plain")
    await (await fs.open(b"/s3/box/old/k", OpenFlags(writes=True))).close()


@simulated
async def test_a_plain_version_that_comes_back_takes_no_more_plain_text(rig):
    await rig.do("PUT", "/box/k", b"plain")
    await rig.do("PUT", "/box?versioning", VERSIONED)
    await rig.do("PUT", "/box?encryption", ENCRYPTING)
    id_ = (await rig.do("PUT", "/box/k", b"encrypted")).headers["x-amz-version-id"]
    await rig.do("DELETE", f"/box/k?versionId={id_}")
    await refuse(lambda: library(rig).open(b"/s3/box/k", OpenFlags(writes=True)))


@simulated
async def test_a_bucket_of_an_earlier_release_gets_the_marks(rig):
    await rig.do("PUT", "/box?encryption", ENCRYPTING)
    await rig.client.perform(RemoveXattr((await rig.find("/s3/box")).inode, ENCRYPTS, ROOT))
    await rig.do("PUT", "/box/d/k", b"first")
    await rig.buckets.repair()
    await refuse(lambda: library(rig).mkdir(b"/s3/box/d/e"))
