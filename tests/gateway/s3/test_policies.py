"""What policies forbid, and what they may ask for, is no matter of how a request is put."""

import re
from pathlib import Path
from typing import Any

import pytest

from dfs.gateway.s3.auth import authorization
from dfs.gateway.s3.auth.policy import texts
from dfs.gateway.s3.errors import S3Error
from tests.gateway.s3.inside import BUCKET, Headers, Inside, play_inside
from tests.gateway.s3.requests import anonymous
from tests.support.s3_payloads import form

KEY = f"{BUCKET}/k"
LOCKING = {"x-amz-bucket-object-lock-enabled": "true"}
SECURED = {"x-amz-server-side-encryption": "AES256"}
TAGS = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"


@pytest.mark.parametrize(
    ("action", "said"),
    [
        ("PutObjectAcl", {"x-amz-acl": "public-read"}),
        ("PutObjectAcl", {"x-amz-grant-read": f'id="{2002:064x}"'}),
        ("PutObjectTagging", {"x-amz-tagging": "a=b"}),
        ("PutObjectLegalHold", {"x-amz-object-lock-legal-hold": "ON"}),
        (
            "PutObjectRetention",
            {
                "x-amz-object-lock-mode": "COMPLIANCE",
                "x-amz-object-lock-retain-until-date": "2099-01-01T00:00:00Z",
            },
        ),
    ],
)
def test_a_header_is_no_way_round_a_denied_call(tmp_path: Path, action: str, said: Headers) -> None:
    async def scene(s: Inside) -> None:
        await s.do("PUT", f"{BUCKET}/source", b"x")
        await s.set_policy({"Action": f"s3:{action}"})
        copy = said | {"x-amz-copy-source": "bucket/source"}
        assert await s.refusal("PUT", KEY, b"x", said) == "AccessDenied"
        assert await s.refusal("PUT", f"{KEY}?versionId=null", b"x", said) == "AccessDenied"
        assert await s.refusal("PUT", KEY, b"", copy) == "AccessDenied"
        assert await s.refusal("POST", f"{KEY}?uploads", b"", said) == "AccessDenied"
        await s.do("PUT", KEY, b"x")

    play_inside(tmp_path, scene, LOCKING)


@pytest.mark.parametrize(
    ("action", "fields"),
    [("PutObjectAcl", {"acl": "public-read"}), ("PutObjectTagging", {"tagging": TAGS.decode()})],
)
def test_nor_is_a_form(tmp_path: Path, action: str, fields: dict[str, str]) -> None:
    async def scene(s: Inside) -> None:
        allowed = {"Effect": "Allow", "Action": "s3:PutObject"}
        await s.set_policy(allowed, {"Action": f"s3:{action}"})
        data, headers = form(fields)
        assert await s.refusal("POST", BUCKET, data, headers, user="") == "AccessDenied"
        data, headers = form({})
        await s.do("POST", BUCKET, data, headers, user="")

    play_inside(tmp_path, scene)


def test_tags_are_no_part_of_what_a_list_lets_read(tmp_path: Path) -> None:
    """Neither by asking for them, nor by a copy that has them."""

    async def scene(s: Inside) -> None:
        await s.do("PUT", KEY, b"x", {"x-amz-acl": "public-read", "x-amz-tagging": "a=b"})
        assert await s.read(KEY, user="") == b"x"
        assert await s.refusal("GET", f"{KEY}?tagging", user="") == "AccessDenied"
        await s.do("PUT", "/bobs", user="bob")
        copy = {"x-amz-copy-source": "bucket/k"}
        assert await s.refusal("PUT", "/bobs/k", b"", copy, "bob") == "AccessDenied"
        await s.do("PUT", "/bobs/k", b"", copy | {"x-amz-tagging-directive": "REPLACE"}, "bob")
        assert b"<Key>a</Key>" in await s.read(f"{KEY}?tagging")

    play_inside(tmp_path, scene)


def test_where_the_bucket_owner_owns_all_no_list_counts(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        await s.set_policy({"Effect": "Allow", "Action": "s3:PutObject"})
        await s.do("PUT", KEY, b"x", {"x-amz-acl": "public-read"}, "bob")
        await s.do("DELETE", f"{BUCKET}?policy")
        assert await s.read(KEY, user="") == await s.read(KEY, user="bob") == b"x"
        rule = b"<Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule>"
        body = b"<OwnershipControls>%s</OwnershipControls>" % rule
        await s.do("PUT", f"{BUCKET}?ownershipControls", body)
        for user in ("", "carol", "bob"):
            assert await s.refusal("GET", KEY, user=user) == "AccessDenied"
        assert b"AllUsers" not in await s.read(f"{KEY}?acl")
        assert await s.read(KEY) == b"x"

    play_inside(tmp_path, scene)


@pytest.mark.parametrize(
    ("condition", "is_public"),
    [
        ({}, True),
        ({"StringLike": {"aws:UserAgent": "*"}}, True),
        ({"StringEquals": {"aws:Referer": "http://here/"}}, True),
        ({"StringLike": {"aws:userid": "*"}}, True),
        ({"StringNotEquals": {"aws:SourceVpc": "vpc-1"}}, True),
        ({"StringEqualsIfExists": {"aws:SourceVpc": "vpc-1"}}, True),
        ({"IpAddress": {"aws:SourceIp": "0.0.0.0/0"}}, True),
        ({"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "0.0.0.0/1"]}}, True),
        ({"NotIpAddress": {"aws:SourceIp": "10.0.0.0/8"}}, True),
        ({"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}, False),
        ({"StringEquals": {"aws:SourceVpc": ["vpc-1", "vpc-2"]}}, False),
        ({"StringLike": {"aws:UserAgent": "*"}, "IpAddress": {"aws:SourceIp": "::1"}}, False),
    ],
)
def test_which_policies_are_public(condition: dict[str, Any], is_public: bool) -> None:
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Condition": condition}
    stored = texts.of_bucket({"Statement": statement | {"Resource": "*"}}, "bucket")
    assert stored.policy["Statement"]
    assert authorization.is_public_policy(stored.policy) == is_public


def test_addresses_are_the_same_where_both_kinds_are_served() -> None:
    for peer, address in (
        ("127.0.0.1:80", "127.0.0.1"),
        ("[::ffff:127.0.0.1]:80", "127.0.0.1"),
        ("::ffff:127.0.0.1:80", "127.0.0.1"),
        ("[2001:db8::1]:80", "2001:db8::1"),
        ("client-1", ""),
    ):
        request = anonymous("GET", "/")
        request.peer = peer
        assert request.address == address


@pytest.mark.parametrize("key", ["s3:x-amz-server-side-encryptoin", "aws:PrincipalArn", "nonsense"])
def test_what_no_condition_can_ask_for_is_refused(key: str) -> None:
    statement = {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "*"}
    told = {"Statement": statement | {"Condition": {"StringEquals": {key: "x"}}}}
    with pytest.raises(S3Error) as caught:
        authorization.check_policy(told, "bucket")
    assert caught.value.code == "MalformedPolicy"


def test_a_policy_may_limit_how_objects_are_locked(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        too_long = {"NumericGreaterThan": {"s3:object-lock-remaining-retention-days": "10"}}
        actions = ["s3:PutObject", "s3:PutObjectRetention"]
        await s.set_policy({"Action": actions, "Condition": too_long})
        until = "2099-01-01T00:00:00Z"
        lock = {
            "x-amz-object-lock-mode": "GOVERNANCE",
            "x-amz-object-lock-retain-until-date": until,
        }
        assert await s.refusal("PUT", KEY, b"x", lock) == "AccessDenied"
        await s.do("PUT", KEY, b"x")
        told = f"<Mode>GOVERNANCE</Mode><RetainUntilDate>{until}</RetainUntilDate>"
        body = f"<Retention>{told}</Retention>".encode()
        assert await s.refusal("PUT", f"{KEY}?retention", body) == "AccessDenied"
        await s.do("DELETE", f"{BUCKET}?policy")
        await s.do("PUT", f"{KEY}?retention", body)
        assert await s.refusal("PUT", f"{KEY}?retention", b"<Retention/>") == "AccessDenied"
        aside = {"x-amz-bypass-governance-retention": "true"}
        await s.do("PUT", f"{KEY}?retention", b"<Retention/>", aside)
        code = await s.refusal("GET", f"{KEY}?retention")
        assert code == "NoSuchObjectLockConfiguration"

    play_inside(tmp_path, scene, LOCKING)


def test_a_prefix_may_be_empty(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        condition = {"StringEquals": {"s3:prefix": ["", "home/"]}}
        bob = {"Effect": "Allow", "Principal": {"AWS": "bob"}, "Action": "s3:ListBucket"}
        await s.set_policy(bob | {"Condition": condition})
        await s.do("GET", f"{BUCKET}?prefix=", user="bob")
        await s.do("GET", f"{BUCKET}?prefix=home/", user="bob")
        for query in ("", "?prefix=other"):
            assert await s.refusal("GET", BUCKET + query, user="bob") == "AccessDenied"

    play_inside(tmp_path, scene)


def test_what_is_said_of_an_upload_holds_for_its_parts(tmp_path: Path) -> None:
    """Programs say it only once."""

    async def scene(s: Inside) -> None:
        plain = {"StringNotEquals": {"s3:x-amz-server-side-encryption": "AES256"}}
        await s.set_policy({"Action": "s3:PutObject", "Condition": plain})
        assert await s.refusal("POST", f"{KEY}?uploads") == "AccessDenied"
        begun = await s.do("POST", f"{KEY}?uploads", b"", SECURED)
        found = re.search(rb"<UploadId>(\w+)<", begun.body)
        assert found is not None
        upload = f"{KEY}?uploadId={found[1].decode()}"
        etag = (await s.do("PUT", f"{upload}&partNumber=1", b"x")).headers["ETag"]
        part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
        body = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
        for _ in range(2):  # and again, where the first answer was lost
            await s.do("POST", upload, body)
        assert await s.read(KEY) == b"x"
        assert await s.refusal("PUT", KEY, b"x") == "AccessDenied"

    play_inside(tmp_path, scene)


def test_attributes_can_be_denied_and_nobody_has_no_buckets(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        await s.do("PUT", KEY, b"x")
        asked = {"x-amz-object-attributes": "ETag"}
        await s.do("GET", f"{KEY}?attributes", b"", asked)
        await s.set_policy({"Action": "s3:GetObjectAttributes"})
        assert await s.refusal("GET", f"{KEY}?attributes", b"", asked) == "AccessDenied"
        assert await s.refusal("GET", "/", user="") == "AccessDenied"

    play_inside(tmp_path, scene)


def test_a_form_is_whole_or_nothing(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        await s.do("PUT", f"{BUCKET}?acl", headers={"x-amz-acl": "public-read-write"})
        data, headers = form({})
        for end in (b"--b--\r\n", b"\r\n--b--\r\n", b"b--\r\n"):
            sent = data.removesuffix(end)
            assert await s.refusal("POST", BUCKET, sent, headers, user="") == "IncompleteBody"
        await s.do("POST", BUCKET, data, headers, user="")

    play_inside(tmp_path, scene)


def test_nobody_sends_megabytes_of_tags(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        await s.do("PUT", KEY, b"x")
        sent = TAGS + b" " * (1 << 20)
        told = await s.refusal("PUT", f"{KEY}?tagging", sent, user="")
        assert told == "MaxMessageLengthExceeded"
        assert await s.refusal("PUT", f"{KEY}?tagging", TAGS, user="") == "AccessDenied"

    play_inside(tmp_path, scene)
