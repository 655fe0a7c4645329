"""A request is carried out or refused, and files from mounts fit in."""

from __future__ import annotations

import gzip

from dfs.messages.common import ROOT
from tests.access.rig import simulated
from tests.gateway.web.site import ANN
from tests.support.s3_keys import OK


def form(**fields):
    head = '--b\r\nContent-Disposition: form-data; name="{}"\r\n\r\n{}\r\n'
    parts = (head.format(name.replace("_", "-"), value) for name, value in fields.items())
    return f"{''.join(parts)}--b--\r\n".encode(), {
        "content-type": "multipart/form-data; boundary=b"
    }


@simulated
async def test_extensions_are_refused_wherever_they_are_sent(rig):
    await rig.allow(["s3:PutObject"])
    for name in ("x-amz-meta-snowball-auto-extract", "x-amz-write-offset-bytes", "x-minio-force"):
        assert await rig.ann.tries("PUT", "/box/k", b"", {name: "true"}) == "NotImplemented"
        assert await rig.ann.tries("PUT", f"/box/k?{name.title()}=true") == "NotImplemented"
        fields = form(key="k", **{name: "true"}, file="x")
        assert await rig.stranger.tries("POST", "/box", *fields) == "NotImplemented"
    assert await rig.ann.tries("PUT", "/box/k?x-amz-copy-source=box/a") == "NotImplemented"
    assert await rig.ann.tries("GET", "/box?events=s3:ObjectCreated:*") == "NotImplemented"
    held = form(key="k", x_amz_object_lock_legal_hold="ON", file="x")
    assert await rig.stranger.tries("POST", "/box", *held) == "InvalidRequest"
    assert await rig.ann.tries("GET", "/box/k") == "NoSuchKey"
    assert await rig.ann.tries("PUT", "/box/k", b"", {"x-amz-tagging-count": "2"}) == OK
    assert await rig.ann.tries("PUT", "/box/k", b"", {"x-amz-foo": "asks for nothing"}) == OK


@simulated
async def test_conditions_beside_and_count_too(rig):
    for key, tags in ("a/both", "t=1"), ("a/untagged", ""), ("ab", "t=1"):
        await rig.do("PUT", f"/box/{key}", b"", {"x-amz-tagging": tags})
    beside = "<Prefix>a/</Prefix><Tag><Key>t</Key><Value>1</Value></Tag>"
    for prefix, outcome in ("b", "InvalidArgument"), ("a", OK):
        chosen = f"<Filter>{beside}<And><Prefix>{prefix}</Prefix></And></Filter>"
        rule = f"<Status>Enabled</Status>{chosen}<Expiration><Days>1</Days></Expiration>"
        rules = f"<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>"
        assert await rig.ann.tries("PUT", "/box?lifecycle", rules.encode()) == outcome
    await rig.age()
    await rig.expire(day_s=1)
    left = [await rig.ann.tries("GET", f"/box/{key}") for key in ("a/both", "a/untagged", "ab")]
    assert left == ["NoSuchKey", OK, OK]


@simulated
async def test_unknown_elements_of_configurations_are_refused(rig):
    expiration = "<Days>1</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions>"
    rule = f"<Rule><Status>Enabled</Status><Filter/><Expiration>{expiration}</Expiration></Rule>"
    excluded = "<Status>Enabled</Status><ExcludedPrefixes><Prefix>a</Prefix></ExcludedPrefixes>"
    for part, inner, named in (
        ("lifecycle", rule, b"ExpiredObjectAllVersions"),
        ("versioning", excluded, b"ExcludedPrefixes"),
    ):
        root = f"{part.title()}Configuration"
        answer = await rig.ann.ask("PUT", f"/box?{part}", f"<{root}>{inner}</{root}>".encode())
        assert (answer.status, named in answer.body) == (400, True)


@simulated
async def test_a_listing_has_the_metadata_and_tags_that_its_caller_may_read(rig):
    await rig.do("PUT", "/box/k", b"", {"x-amz-tagging": "t=red", "x-amz-meta-by": "zoe"})
    for actions, has_metadata, has_tags in (
        ([], False, False),
        (["s3:GetObject"], True, False),
        (["s3:GetObjectTagging"], False, True),
    ):
        await rig.allow(["s3:ListBucket", *actions])
        listing = (await rig.bob.ask("GET", "/box?list-type=2&metadata=true")).body
        assert (b"zoe" in listing, b"t=red" in listing) == (has_metadata, has_tags)


@simulated
async def test_a_file_from_a_mount_gets_headers_that_fit(rig):
    await rig.site.put(ANN, "/s3/box/a.css", b"p {}")
    assert (await rig.do("GET", "/box/a.css")).headers["Content-Type"].startswith("text/css")
    await rig.do("PUT", "/box/a.js", gzip.compress(b"1"), {"content-encoding": "gzip"})
    assert (await rig.do("GET", "/box/a.js")).headers["Content-Encoding"] == "gzip"
    file = await rig.client.open_file((await rig.find("/s3/box/a.js")).inode, ROOT, write=True)
    await file.write(0, b"plain text, and longer than before")
    await file.close()
    assert "Content-Encoding" not in (await rig.do("GET", "/box/a.js")).headers


@simulated
async def test_only_empty_directories_give_way_to_an_object(rig):
    for path in ("empty", "empty/below", "full", "full/below"):
        await rig.site.folder(ANN, f"/s3/box/{path}")
    await rig.site.put(ANN, "/s3/box/full/below/k")
    assert await rig.ann.tries("PUT", "/box/empty", b"x") == OK
    assert await rig.ann.tries("PUT", "/box/full", b"x") == "InvalidRequest"
    assert await rig.ann.tries("GET", "/box/full/below/k") == OK
