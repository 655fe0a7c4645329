"""Files whose names are no UTF-8, as programs find them that list before they ask."""

import os

import pytest

from tests.gateway.s3.conftest import Client, Site, refused

pytestmark = pytest.mark.mount


def test_a_latin_1_name_that_is_listed_can_be_read_copied_and_deleted(
    site: Site, alice: Client, bucket: str
) -> None:
    alice.put_object(Bucket=bucket, Key="plain", Body=b"plain")
    top = os.fsencode(site.mount / "s3" / bucket)
    os.mkdir(top + b"/\xe9t\xe9")
    names = [b"caf\xe9.txt", b"\xe9t\xe9/na\xefve"]
    for name in names:
        with open(top + b"/" + name, "wb") as file:
            file.write(name)
    os.chmod(top + b"/\xe9t\xe9", 0o777)  # else its owner's alone
    listed = [one["Key"] for one in alice.list_objects_v2(Bucket=bucket)["Contents"]]
    assert len(listed) == 3
    for name, key in zip(names, [key for key in listed if key != "plain"], strict=True):
        assert alice.get_object(Bucket=bucket, Key=key)["Body"].read() == name
        assert alice.head_object(Bucket=bucket, Key=key)["ContentLength"] == len(name)
        alice.copy_object(Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, "Key": key})
        assert alice.get_object(Bucket=bucket, Key="copy")["Body"].read() == name
    alice.delete_object(Bucket=bucket, Key=listed[0])
    wanted = {"Objects": [{"Key": key} for key in listed]}
    alice.delete_objects(Bucket=bucket, Delete=wanted)
    left = alice.list_objects_v2(Bucket=bucket)["Contents"]
    assert [one["Key"] for one in left] == ["copy"]


def test_of_two_names_that_look_alike_none_is_taken_for_the_other(
    site: Site, alice: Client, bucket: str
) -> None:
    top = os.fsencode(site.mount / "s3" / bucket)
    for name in (b"caf\xe9", b"caf\xe8"):
        with open(top + b"/" + name, "wb") as file:
            file.write(name)
    about = {"Bucket": bucket, "Key": "caf\N{REPLACEMENT CHARACTER}"}
    assert refused(alice.get_object, **about) == (404, "NoSuchKey")
    alice.delete_object(**about)
    assert len(os.listdir(top)) == 2
    alice.put_object(**about, Body=b"new")
    assert alice.get_object(**about)["Body"].read() == b"new"
    assert len(os.listdir(top)) == 3
