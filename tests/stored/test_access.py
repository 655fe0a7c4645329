"""What 0.19.0 has granted by mistake ends with the upgrade, and what it has stored still works."""

import json
import os

import pytest
from botocore import UNSIGNED
from botocore.config import Config

from tests.gateway.s3.conftest import refused
from tests.stored.cluster import SERVERS, unpack
from tests.stored.services import create_key, s3_client
from tests.support.s3_keys import policy_of, statement
from tests.support.upgrades import stop_and_upgrade
from tests.whole.earlier import source_of

pytestmark = [
    pytest.mark.mount,
    pytest.mark.long(covered_by="access/test_buckets.py"),
    pytest.mark.timeout(600),
]
RELEASE = "251c461a"
DENIED = (403, "AccessDenied")


def test_the_upgrade_closes_leaks_and_names_what_needs_attention(cluster, tmp_path):
    def others_may(bucket):
        return (cluster.mount / "s3" / bucket).stat().st_mode & 0o7

    def status():
        return cluster.attempt("status", "--json").stdout

    unpack(RELEASE, cluster.root)
    cluster.source = source_of(RELEASE, tmp_path / "earlier")
    cluster.ok("up", *SERVERS, "--s3", "--mount", cluster.mount)
    key = create_key(cluster)
    zoe = s3_client(cluster, *key)
    stranger = s3_client(cluster, "-", "-", config=Config(signature_version=UNSIGNED))
    slip = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resources": "x"}
    policies = {
        "star": statement("s3:*", "star/*", Principal={"AWS": "arn:aws:iam::*:user/bob"}),
        "slip": slip,
        "reading": statement("s3:GetObject", "reading/*", Principal="*"),
        "granted": None,
    }
    for bucket, one in policies.items():
        zoe.create_bucket(Bucket=bucket)
        zoe.put_object(Bucket=bucket, Key="k", Body=b"x", ACL="private" if one else "public-read")
        if one:
            zoe.put_bucket_policy(Bucket=bucket, Policy=policy_of(one))
    role = {"RoleArn": "arn:aws:iam:::role/dfs", "RoleSessionName": "job"}
    issued = s3_client(cluster, *key, service="sts").assume_role(**role)["Credentials"]
    temporary = s3_client(
        cluster, issued["AccessKeyId"], issued["SecretAccessKey"], issued["SessionToken"]
    )
    assert [others_may(bucket) for bucket in policies] == [0o7, 0o5, 0o5, 0]

    stop_and_upgrade(cluster)
    cluster.until(lambda: [others_may(bucket) for bucket in policies] == [0, 0, 0, 0])
    cluster.until(lambda: "BUCKET_POLICY_UNCLEAR" in status())
    assert refused(stranger.get_object, Bucket="slip", Key="k") == DENIED
    assert json.loads(zoe.get_bucket_policy(Bucket="slip")["Policy"])["Statement"] == [slip]
    temporary.head_object(Bucket="slip", Key="k")

    settings = cluster.mount / ".dfs-s3/buckets"
    cluster.until(
        lambda: all(b"Since" in (settings / one / "settings").read_bytes() for one in policies)
    )
    for bucket in ("reading", "granted"):
        assert stranger.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"
    os.rename(cluster.mount / "s3/granted/k", cluster.mount / "s3/star/moved")
    assert refused(stranger.get_object, Bucket="star", Key="moved") == DENIED
