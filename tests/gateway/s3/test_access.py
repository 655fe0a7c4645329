"""Who may: keys, other users, anybody, access control lists, policies, and the file system."""

import json
import urllib.error
import urllib.request
from typing import Any

import pytest
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests.gateway.s3.conftest import Client, Site, refused

pytestmark = pytest.mark.mount

DENIED = (403, "AccessDenied")


def policy(bucket: str, effect: str, action: str, principal: Any = "*", **more: Any) -> str:
    statement = {
        "Effect": effect,
        "Principal": principal,
        "Action": f"s3:{action}",
        "Resource": [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"],
        **more,
    }
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def test_a_private_bucket_is_its_owners(site: Site, alice: Client, bucket: str) -> None:
    alice.put_object(Bucket=bucket, Key="k", Body=b"x")
    for other in (site.client("bob"), site.client("")):
        assert refused(other.get_object, Bucket=bucket, Key="k") == DENIED
        assert refused(other.get_object, Bucket=bucket, Key="none") == DENIED  # no names are told
        assert refused(other.list_objects_v2, Bucket=bucket) == DENIED
        assert refused(other.put_object, Bucket=bucket, Key="n", Body=b"") == DENIED
    assert (site.mount / "s3" / bucket).stat().st_mode & 0o777 == 0o700


def test_a_policy_lets_one_user_read_and_nobody_else(
    site: Site, alice: Client, bucket: str
) -> None:
    alice.put_object(Bucket=bucket, Key="k", Body=b"x")
    alice.put_bucket_policy(
        Bucket=bucket, Policy=policy(bucket, "Allow", "GetObject", {"AWS": "bob"})
    )
    bob = site.client("bob")
    assert bob.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"
    assert refused(bob.list_objects_v2, Bucket=bucket) == DENIED
    assert refused(site.client("").get_object, Bucket=bucket, Key="k") == DENIED
    alice.delete_bucket_policy(Bucket=bucket)
    assert refused(bob.get_object, Bucket=bucket, Key="k") == DENIED


def test_a_policy_takes_away_also_from_the_owner(alice: Client, bucket: str) -> None:
    alice.put_object(Bucket=bucket, Key="k", Body=b"x")
    alice.put_bucket_policy(Bucket=bucket, Policy=policy(bucket, "Deny", "DeleteObject"))
    assert refused(alice.delete_object, Bucket=bucket, Key="k") == DENIED
    alice.delete_bucket_policy(Bucket=bucket)  # which its owner can always do
    alice.delete_object(Bucket=bucket, Key="k")


def test_a_policy_never_adds_to_what_the_file_system_permits(
    site: Site, alice: Client, bucket: str
) -> None:
    alice.put_object(Bucket=bucket, Key="k", Body=b"x")
    (site.mount / "s3" / bucket / "k").chmod(0o600)
    alice.put_bucket_policy(Bucket=bucket, Policy=policy(bucket, "Allow", "GetObject"))
    assert refused(site.client("bob").get_object, Bucket=bucket, Key="k") == DENIED
    assert alice.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"


def test_conditions_of_policies(site: Site, alice: Client, bucket: str) -> None:
    alice.put_object(Bucket=bucket, Key="public/k", Body=b"x", Tagging="kind=open")
    here = {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}
    there = {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}
    tagged = {"StringEquals": {"s3:ExistingObjectTag/kind": "open"}}
    anybody = site.client("")
    for condition, passes in ((here, True), (there, False), (tagged, True)):
        told = policy(bucket, "Allow", "GetObject", Condition=condition)
        alice.put_bucket_policy(Bucket=bucket, Policy=told)
        if passes:
            anybody.get_object(Bucket=bucket, Key="public/k")
        else:
            assert refused(anybody.get_object, Bucket=bucket, Key="public/k") == DENIED


def test_public_reading_by_acl_and_its_block(site: Site, alice: Client, bucket: str) -> None:
    alice.put_object(Bucket=bucket, Key="k", Body=b"x", ACL="public-read")
    anybody = site.client("")
    assert anybody.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"
    assert refused(anybody.list_objects_v2, Bucket=bucket) == DENIED
    alice.put_public_access_block(
        Bucket=bucket,
        PublicAccessBlockConfiguration={"IgnorePublicAcls": True, "BlockPublicAcls": True},
    )
    assert refused(anybody.get_object, Bucket=bucket, Key="k") == DENIED
    assert refused(alice.put_bucket_acl, Bucket=bucket, ACL="public-read") == DENIED


def test_a_url_that_was_signed_ahead(site: Site, alice: Client, bucket: str) -> None:
    alice.put_object(Bucket=bucket, Key="ä b+c", Body=b"x")
    about = {"Bucket": bucket, "Key": "ä b+c"}
    for version in ("s3", "s3v4"):
        client = site.client("alice", signature_version=version)
        url = client.generate_presigned_url("get_object", Params=about, ExpiresIn=60)
        with urllib.request.urlopen(url) as answer:
            assert answer.read() == b"x"
        with pytest.raises(urllib.error.HTTPError, match="403"):
            urllib.request.urlopen(url.replace("Expires=", "Expires=1"))


def signed_url(site: Site, user: str, method: str, target: str) -> urllib.request.Request:
    """A request whose URL is signed with all that it says."""
    request = AWSRequest(method, site.endpoints[0] + target)
    S3SigV4QueryAuth(Credentials(*site.keys[user]), "s3", "us-east-1").add_auth(request)
    data = b"x" if method == "PUT" else None
    return urllib.request.Request(request.prepare().url, data, method=method)


def test_a_url_says_what_headers_else_say(site: Site, alice: Client, bucket: str) -> None:
    told = "x-amz-meta-author=me&x-amz-tagging=a%3Db&x-amz-acl=public-read"
    urllib.request.urlopen(signed_url(site, "alice", "PUT", f"/{bucket}/k?{told}")).close()
    assert alice.head_object(Bucket=bucket, Key="k")["Metadata"] == {"author": "me"}
    tags = alice.get_object_tagging(Bucket=bucket, Key="k")["TagSet"]
    assert tags == [{"Key": "a", "Value": "b"}]
    assert site.client("").get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"


def test_naming_a_version_is_no_way_round_a_policy(site: Site, alice: Client, bucket: str) -> None:
    alice.put_bucket_policy(Bucket=bucket, Policy=policy(bucket, "Deny", "PutObject"))
    for more in ("", "?versionId=null"):
        with pytest.raises(urllib.error.HTTPError, match="403"):
            urllib.request.urlopen(signed_url(site, "alice", "PUT", f"/{bucket}/k{more}"))


def test_what_a_policy_permits_holds_in_directories_that_were_there(
    site: Site, alice: Client, bucket: str
) -> None:
    alice.put_object(Bucket=bucket, Key="data/x", Body=b"x")
    allowed = policy(bucket, "Allow", "PutObject", {"AWS": "bob"})
    alice.put_bucket_policy(Bucket=bucket, Policy=allowed)
    site.client("bob").put_object(Bucket=bucket, Key="data/y", Body=b"y")
    alice.delete_bucket_policy(Bucket=bucket)
    assert (site.mount / "s3" / bucket / "data").stat().st_mode & 0o777 == 0o755


def test_a_key_can_be_taken_away(site: Site, bucket: str) -> None:
    told = json.loads(site.dfs("s3", "key", "create", "--uid", 2001, "--json"))
    site.keys["second"] = told["access_key"], told["secret_key"]
    second = site.client("second")
    second.put_object(Bucket=bucket, Key="k", Body=b"x")
    site.dfs("s3", "key", "disable", told["access_key"])
    assert refused(second.list_buckets) == (403, "InvalidAccessKeyId")
    site.dfs("s3", "key", "enable", told["access_key"])
    second.list_buckets()
    site.dfs("s3", "key", "delete", told["access_key"])
    assert refused(second.list_buckets) == (403, "InvalidAccessKeyId")
    assert told["secret_key"] not in site.dfs("s3", "key", "list")


def test_any_directory_may_be_a_bucket(site: Site, alice: Client) -> None:
    directory = site.mount / "photos"
    (directory / "2024").mkdir(parents=True)
    directory.chmod(0o755)
    (directory / "2024" / "one.jpg").write_bytes(b"jpg")
    site.dfs("s3", "bucket", "add", "/photos", "--name", "my-photos")
    found = alice.list_objects_v2(Bucket="my-photos")["Contents"]
    assert [(one["Key"], one["Size"]) for one in found] == [("2024/one.jpg", 3)]
    assert alice.get_object(Bucket="my-photos", Key="2024/one.jpg")["Body"].read() == b"jpg"
    assert refused(alice.put_object, Bucket="my-photos", Key="x", Body=b"") == DENIED
    site.dfs("s3", "bucket", "remove", "my-photos")
    assert (directory / "2024" / "one.jpg").exists()


@pytest.mark.parametrize(
    ("call", "answer"),
    [
        ("get_bucket_website", (404, "NoSuchWebsiteConfiguration")),
        ("get_bucket_replication", (404, "ReplicationConfigurationNotFoundError")),
        ("get_bucket_cors", (404, "NoSuchCORSConfiguration")),
        ("get_bucket_accelerate_configuration", None),
        ("get_bucket_request_payment", None),
        ("get_bucket_logging", None),
        ("delete_bucket_website", None),
        ("delete_bucket_replication", None),
    ],
)
def test_who_asks_for_all_that_a_bucket_may_have_hears_what_it_has_not(
    site: Site, alice: Client, bucket: str, call: str, answer: tuple[int, str] | None
) -> None:
    """Terraform does, and s3cmd."""
    assert refused(getattr(site.client("bob"), call), Bucket=bucket) == DENIED
    if answer:
        assert refused(getattr(alice, call), Bucket=bucket) == answer
    else:
        getattr(alice, call)(Bucket=bucket)


def test_turning_off_what_no_bucket_has_succeeds(site: Site, alice: Client, bucket: str) -> None:
    logged = {"LoggingEnabled": {"TargetBucket": bucket, "TargetPrefix": "log/"}}
    accelerated, paid = "AccelerateConfiguration", "RequestPaymentConfiguration"
    for call, name, off, on in (
        ("logging", "BucketLoggingStatus", {}, logged),
        ("accelerate_configuration", accelerated, {"Status": "Suspended"}, {"Status": "Enabled"}),
        ("request_payment", paid, {"Payer": "BucketOwner"}, {"Payer": "Requester"}),
    ):
        put, bobs = (getattr(one, f"put_bucket_{call}") for one in (alice, site.client("bob")))
        put(Bucket=bucket, **{name: off})
        assert refused(put, Bucket=bucket, **{name: on}) == (501, "NotImplemented")
        assert refused(bobs, Bucket=bucket, **{name: off}) == DENIED
    alice.put_object(Bucket=bucket, Key="k", ObjectLockLegalHoldStatus="OFF")
