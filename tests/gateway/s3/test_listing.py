"""Listings: every key once, in S3's order, whatever the page, the prefix and the delimiter."""

import random
from pathlib import Path
from typing import Any

import pytest

from dfs.gateway.s3 import xml
from tests.gateway.s3.conftest import Client
from tests.gateway.s3.simulated import Program, run

pytestmark = pytest.mark.mount

# Names around the slash in the order of bytes, of files and directories alike.
PARTS = ("a", "a-b", "a.b", "a0", "a b", "A", "b", "ab", "a!", "ä", "~", "a+", "a#")


def random_keys(choose: random.Random, count: int) -> set[str]:
    keys: set[str] = set()
    while len(keys) < count:
        key = "/".join(choose.choices(PARTS, k=choose.choice((1, 2, 2, 3))))
        is_path = any(other.startswith(f"{key}/") for other in keys)
        if not is_path and not any(key.startswith(f"{other}/") for other in keys):
            keys.add(key)
    return keys


def expected(keys: set[str], prefix: str, delimiter: str) -> list[str]:
    """Keys and common prefixes, as Amazon's reference has them."""
    found = set()
    for key in keys:
        if key.startswith(prefix):
            at = key.find(delimiter, len(prefix)) if delimiter else -1
            found.add(key if at < 0 else key[: at + len(delimiter)])
    return sorted(found, key=str.encode)


def listed(client: Client, page: int, **wanted: Any) -> list[str]:
    """The same, as the gateway tells it page by page."""
    found: list[str] = []
    token: dict[str, str] = {}
    while True:
        answer = client.list_objects_v2(MaxKeys=page, **wanted, **token)
        here = [one["Key"] for one in answer.get("Contents", [])]
        here += [one["Prefix"] for one in answer.get("CommonPrefixes", [])]
        assert len(here) <= page
        found += sorted(here, key=str.encode)
        if not answer["IsTruncated"]:
            return found
        token = {"ContinuationToken": answer["NextContinuationToken"]}


def test_random_trees_are_listed_in_order(alice: Client, bucket: str) -> None:
    choose = random.Random(3)
    keys = random_keys(choose, 60)
    for key in keys:
        alice.put_object(Bucket=bucket, Key=key, Body=b"")
    for _ in range(60):
        whole = choose.choice(sorted(keys))
        prefix = whole[: choose.randrange(len(whole) + 1)] if choose.random() < 0.7 else ""
        delimiter = choose.choice(("", "/", "/", "-", "b"))
        page = choose.choice((1, 2, 3, 7, 1000))
        found = listed(alice, page, Bucket=bucket, Prefix=prefix, Delimiter=delimiter)
        assert found == expected(keys, prefix, delimiter), (prefix, delimiter, page)


def test_a_listing_begins_behind_any_key(alice: Client, bucket: str) -> None:
    keys = random_keys(random.Random(5), 25)
    for key in keys:
        alice.put_object(Bucket=bucket, Key=key, Body=b"")
    for start in ("", "a", "a-", "a/", "a/a", "a0", "b/~", "zz", "\u00e4"):
        answer = alice.list_objects(Bucket=bucket, Marker=start)
        found = [one["Key"] for one in answer.get("Contents", [])]
        behind = (key for key in keys if key.encode() > start.encode())
        assert found == sorted(behind, key=str.encode), start


def test_empty_and_odd_listings(alice: Client, bucket: str) -> None:
    assert alice.list_objects_v2(Bucket=bucket)["KeyCount"] == 0
    alice.put_object(Bucket=bucket, Key="x", Body=b"")
    none = alice.list_objects_v2(Bucket=bucket, MaxKeys=0)
    assert (none["KeyCount"], none["IsTruncated"]) == (0, False)
    alice.put_object(Bucket=bucket, Key="folder/", Body=b"")
    found = alice.list_objects_v2(Bucket=bucket)["Contents"]
    assert [one["Key"] for one in found] == ["folder/", "x"]


def test_all_names_are_written_as_they_were_asked_for(tmp_path: Path) -> None:
    """Amazon's SDK for Java sends back what it has decoded."""

    async def scenario(one: Program, _: Program) -> None:
        for key in ("a%2Bb/1", "a%2Bb/2"):
            await one.good("PUT", f"/{key}")
        asked = "prefix=a%2Bb&marker=a%2B&delimiter=%2B%2B&max-keys=1"
        for how, plus in (("", "+"), ("&encoding-type=url", "%2B")):
            told = xml.read(await one.good("GET", f"?{asked}{how}"), "ListBucketResult")
            names = {name: told[name] for name in ("Prefix", "Marker", "Delimiter", "NextMarker")}
            assert names == {
                "Prefix": f"a{plus}b",
                "Marker": f"a{plus}",
                "Delimiter": plus * 2,
                "NextMarker": f"a{plus}b/1",
            }

    run(tmp_path, scenario)


def test_an_upload_that_is_not_complete_has_no_common_prefix(alice: Client, bucket: str) -> None:
    for key in ("new/x/k", "old/k"):
        alice.create_multipart_upload(Bucket=bucket, Key=key)
    alice.put_object(Bucket=bucket, Key="old/there/k")
    page = alice.list_objects_v2(Bucket=bucket, Delimiter="/")
    assert [one["Prefix"] for one in page["CommonPrefixes"]] == ["old/"]
    assert page["KeyCount"] == 1


def test_unfinished_uploads_are_listed_once_each(tmp_path: Path) -> None:
    """Common prefixes as well, which count like uploads."""

    async def scenario(one: Program, _: Program) -> None:
        keys = ["a", "b/1", "b/2", "c", "c", "d/1", "e"]
        for key in keys:
            await one.good("POST", f"/{key}?uploads")
        found, markers, goes_on = list[str](), "", True
        while goes_on and len(found) < len(keys):
            target = f"?uploads&delimiter=/&max-uploads=1{markers}"
            page = xml.read(await one.good("GET", target), "ListMultipartUploadsResult")
            uploads, prefixes = (xml.items(page.get(n)) for n in ("Upload", "CommonPrefixes"))
            found += [one["Key"] for one in uploads] + [one["Prefix"] for one in prefixes]
            goes_on = page["IsTruncated"] == "true"
            markers = f"&key-marker={page.get('NextKeyMarker', '')}"
            markers += f"&upload-id-marker={page.get('NextUploadIdMarker', '')}"
        assert found == ["a", "b/", "c", "c", "d/", "e"]

    run(tmp_path, scenario)
