"""S3 keys of the releases before accounts follow the accounts of this one."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

import pytest

from tests.gateway.s3.conftest import Site, refused
from tests.support.upgrades import stop_and_upgrade
from tests.whole.earlier import Cluster, source_of

pytestmark = [pytest.mark.mount, pytest.mark.timeout(400)]


@pytest.fixture(params=["a64cc6b", "3aaf5fb2"])
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Site]:
    """An upgraded cluster with the keys and a bucket of 0.1 or 0.2.0."""
    cluster = Cluster(tmp_path)
    cluster.source = source_of(request.param, tmp_path / "earlier")
    with ExitStack() as stack:
        stack.callback(cluster, "down", "--force", "--purge", "--yes")
        cluster.ok("up", "--masters", 1, "--chunkservers", 1, "--s3")
        rows = json.loads(cluster.ok("status", "--json"))["processes"]
        made = Site(cluster, [f"http://{r['address']}" for r in rows if r["role"] == "s3"], {})
        for name, uid in (("Ann A", 2001), ("Bob B", 2002)):
            options = ("--uid", uid, "--name", name, "--email", f"{uid}@a.test", "--json")
            told = json.loads(made.dfs("s3", "key", "create", *options))
            made.keys[name] = told["access_key"], told["secret_key"]
        made.client("Ann A").create_bucket(Bucket="old")
        made.client("Ann A").put_object(Bucket="old", Key="k", Body=b"data")
        stop_and_upgrade(cluster)
        yield made


def status_of(url: str) -> int:
    try:
        with build_opener(ProxyHandler({})).open(url) as answer:
            return int(answer.status)
    except HTTPError as error:
        with error:
            return error.code


@pytest.mark.long(covered_by=("stored/test_services.py", "gateway/s3/test_repeated_reads.py"))
def test_an_old_key_follows_its_new_account(site: Site) -> None:
    place = {"Bucket": "old", "Key": "k"}
    anns = [site.client("Ann A", signature_version=v) for v in ("s3", "s3v4")]
    urls = [ann.generate_presigned_url("get_object", place) for ann in anns]

    def all_work_as(name: str) -> None:
        for ann, url in zip(anns, urls, strict=True):
            assert ann.get_object_acl(**place)["Owner"]["DisplayName"] == name
            assert [ann.get_object(**place)["Body"].read() for _ in range(4)] == [b"data"] * 4
            assert status_of(url) == 200

    def none_works() -> None:
        for ann, url in zip(anns, urls, strict=True):
            assert refused(ann.get_object, **place) == (403, "InvalidAccessKeyId")
            assert status_of(url) == 403

    all_work_as("Ann A")
    made = json.loads(site.dfs("user", "create", "ann", "--uid", 2001, "--json"))
    assert made["email"] == "2001@a.test"
    for ann in anns:
        ann.put_object_acl(**place, GrantRead="emailAddress=2002@a.test")
    all_work_as("ann")
    site.dfs("user", "disable", "ann")
    none_works()
    site.dfs("user", "set", "ann", "--enable", "--name", "anne")
    all_work_as("anne")
    site.dfs("user", "delete", "anne")
    none_works()
    assert site.client("Bob B").list_buckets()["Owner"]["DisplayName"] == "Bob B"  # no account
