"""Limited keys in a cluster that 0.13.0 has stored, beside its gateway and its commands."""

import boto3
import pytest

from dfs.upgrade.levels import LIMITED_KEYS
from tests.gateway.s3.conftest import refused
from tests.shards.real import Sharded
from tests.stored.cluster import SERVERS, unpack
from tests.whole.earlier import source_of

pytestmark = [
    pytest.mark.mount,
    pytest.mark.long(covered_by="gateway/s3/test_limited_keys.py"),
    pytest.mark.timeout(600),
]
RELEASE, UID = "d2be394d", 4711
UNKNOWN = (403, "InvalidAccessKeyId")


@pytest.fixture
def cluster(tmp_path):
    made = Sharded(tmp_path)
    yield made
    made.source = None
    made("down", "--force", "--purge", "--yes")


def test_an_older_release_neither_accepts_a_limited_key_nor_drops_its_limits(cluster, tmp_path):
    def client(service: str, *key: str):
        (address,) = [one["address"] for one in cluster.processes(0) if one["role"] == "s3"]
        session = boto3.Session(*key, region_name="us-east-1")
        return session.client(service, endpoint_url=f"http://{address}")

    def create(*options: str) -> tuple[str, str]:
        made = cluster.json("s3", "key", "create", "--uid", UID, *options)
        return made["access_key"], made["secret_key"]

    unpack(RELEASE, cluster.root)
    old = cluster.source = source_of(RELEASE, tmp_path / "earlier")
    cluster.ok("up", *SERVERS, "--s3", "--mount", cluster.mount)
    cluster.run("user", "create", "zoe", "--uid", UID)
    plain = create()
    cluster.source = None
    assert "need dfs 0.19.0" in cluster.refusal("s3", "key", "create", "--read-only")

    for role in ("chunkserver", "master"):
        cluster.replace(role, 1, None)
    cluster.until(lambda: cluster.overview()["leader"]["level"] >= LIMITED_KEYS)
    name, secret = create("--read-only")
    client("s3", *plain).create_bucket(Bucket="zoes")
    for spelled in (name, f"limited-{name}"):
        assert refused(client("s3", spelled, secret).list_buckets) == UNKNOWN

    cluster.replace("s3", 1, None)
    role = {"RoleArn": "arn:aws:iam:::role/dfs", "RoleSessionName": "job"}
    made = client("sts", *plain).assume_role(**role)["Credentials"]
    temporary = client("s3", made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"])
    limited = client("s3", name, secret)
    cluster.source = old
    cluster.run("user", "disable", "zoe")
    assert refused(limited.list_buckets) == refused(temporary.list_buckets) == UNKNOWN
    cluster.run("user", "set", "zoe", "--enable")
    temporary.put_object(Bucket="zoes", Key="k")
    limited.head_object(Bucket="zoes", Key="k")
    assert refused(limited.delete_object, Bucket="zoes", Key="k") == (403, "AccessDenied")

    cluster.source = None
    records = cluster.mount / ".dfs-s3"
    assert len(list(records.glob(f"key*/*{name}"))) == 2
    erased = cluster.attempt("erase", "--user", "zoe", "--id", "zoe-has-left", "--yes")
    assert erased.returncode == 4, erased  # the cleaning is pending
    assert not list(records.glob(f"key*/*{name}"))
    assert refused(limited.list_buckets) == refused(temporary.list_buckets) == UNKNOWN
