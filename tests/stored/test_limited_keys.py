"""An account and a key that 0.13.0 has stored get limited and temporary keys."""

import pytest

from tests.gateway.s3.conftest import refused
from tests.stored.cluster import SERVERS
from tests.stored.services import UID, create_key, s3_client
from tests.support.upgrades import stop_and_upgrade
from tests.whole.earlier import source_of

pytestmark = [
    pytest.mark.mount,
    pytest.mark.long(covered_by="gateway/s3/test_limited_keys.py"),
    pytest.mark.timeout(600),
]
RELEASE = "d2be394d"
UNKNOWN = (403, "InvalidAccessKeyId")


def test_they_follow_the_account_until_it_is_erased(cluster, tmp_path):
    cluster.source = source_of(RELEASE, tmp_path / "earlier")
    cluster.ok("up", *SERVERS, "--s3", "--mount", cluster.mount)
    cluster.run("user", "create", "zoe", "--uid", UID)
    plain = create_key(cluster)
    s3_client(cluster, *plain).create_bucket(Bucket="zoes")

    stop_and_upgrade(cluster)
    name, secret = create_key(cluster, "--read-only")
    role = {"RoleArn": "arn:aws:iam:::role/dfs", "RoleSessionName": "job"}
    made = s3_client(cluster, *plain, service="sts").assume_role(**role)["Credentials"]
    temporary = s3_client(
        cluster, made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"]
    )
    limited = s3_client(cluster, name, secret)
    cluster.run("user", "disable", "zoe")
    assert refused(limited.list_buckets) == refused(temporary.list_buckets) == UNKNOWN
    cluster.run("user", "set", "zoe", "--enable")
    assert refused(temporary.list_buckets)[1] == "InvalidToken"  # it has ended for good
    s3_client(cluster, *plain).put_object(Bucket="zoes", Key="k")
    limited.head_object(Bucket="zoes", Key="k")
    assert refused(limited.delete_object, Bucket="zoes", Key="k") == (403, "AccessDenied")

    records = cluster.mount / ".dfs-s3"
    assert len(list(records.glob(f"key*/*{name}"))) == 2
    erased = cluster.attempt("erase", "--user", "zoe", "--id", "zoe-has-left", "--yes")
    assert erased.returncode == 4, erased  # the cleaning is pending
    assert not list(records.glob(f"key*/*{name}"))
    assert refused(limited.list_buckets) == refused(temporary.list_buckets) == UNKNOWN
