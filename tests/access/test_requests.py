"""A request is carried out or refused, and files from mounts fit in."""

import base64
import gzip
import json
import pwd
from datetime import UTC, datetime

import pytest

from dfs.gateway.accounts.accounts import Account, Accounts
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.s3.auth import sigv4
from dfs.gateway.s3.auth.keys import User
from dfs.gateway.s3.auth.policy.parser import parse
from dfs.gateway.s3.gateway import Gateway
from dfs.messages.common import ROOT
from tests.access.rig import simulated
from tests.gateway.web.site import ANN, BOB
from tests.support.s3_keys import DENIED, OK, field, new_key, policy_of, statement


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


@simulated
async def test_what_asks_for_nothing_is_accepted(rig):
    await rig.do("PUT", "/other", b"", {"x-amz-bucket-namespace": "global"})
    await rig.do("PUT", "/box/k", b"abc", {"content-range": "bytes 0-2/3"})
    for directive in ("EXCLUDE", "COPY"):
        headers = {"x-amz-copy-source": "box/k", "x-amz-object-annotation-directive": directive}
        await rig.do("PUT", "/box/copy", b"", headers)


@simulated
async def test_an_upload_does_not_ignore_its_range_time_or_key(rig):
    await rig.do("PUT", "/box/k", b"first")
    stale = {"if-unmodified-since": "Thu, 01 Jan 1970 00:00:01 GMT"}
    kms = "x-amz-server-side-encryption"
    for method, headers, outcome in (
        ("PUT", {"content-range": "bytes 5-5/6"}, "NotImplemented"),
        ("PUT", stale, "PreconditionFailed"),
        ("DELETE", stale, "NotImplemented"),
        ("PUT", {kms: "aws:kms", f"{kms}-aws-kms-key-id": "none"}, "KMS.NotFoundException"),
    ):
        assert await rig.ann.tries(method, "/box/k", b"x", headers) == outcome
    assert (await rig.do("GET", "/box/k")).body == b"first"
    await rig.do("PUT", "/box/k", b"x", {"if-unmodified-since": "Fri, 01 Jan 2100 00:00:00 GMT"})


@simulated
async def test_a_private_acl_closes_the_file_in_an_added_bucket(rig):
    await rig.add("/added")
    await rig.chmod("/added", 0o777)
    private = {"x-amz-acl": "private"}
    for key in ("replaced", "changed", "shared"):
        await rig.do("PUT", f"/added/{key}", b"x")
    await rig.do("PUT", "/added/new", b"x", private)
    await rig.do("PUT", "/added/replaced", b"x", private)
    await rig.do("PUT", "/added/changed?acl", b"", private)
    await rig.do("PUT", "/added/copy", b"", {"x-amz-copy-source": "added/shared", **private})
    id_ = field(await rig.do("POST", "/added/parts?uploads", b"", private), "UploadId")
    etag = (await rig.do("PUT", f"/added/parts?uploadId={id_}&partNumber=1", b"x")).headers["ETag"]
    parts = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    body = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
    await rig.do("POST", f"/added/parts?uploadId={id_}", body)
    for key in ("new", "replaced", "changed", "copy", "parts"):
        assert await rig.bob.tries("GET", f"/added/{key}") == DENIED, key
        assert await rig.ann.tries("GET", f"/added/{key}") == OK, key
    await rig.chmod("/added/shared", 0o666)
    assert await rig.bob.tries("PUT", "/added/shared", b"y", private) == DENIED
    assert (await rig.bob.ask("GET", "/added/shared")).body == b"x"


async def deny(rig, condition):
    denied = statement("s3:*", "box/*", effect="Deny", Principal="*", Condition=condition)
    await rig.do("PUT", "/box?policy", policy_of(denied).encode())


@simulated
async def test_a_deny_finds_a_temporary_key_by_either_id(rig):
    leaked, other = [await rig.ann.assume(RoleSessionName=name) for name in ("leaked", "other")]
    for named, outcomes in (leaked, [DENIED, OK]), (rig.ann, [DENIED, DENIED]):
        user_id = field(await named.sts("GetCallerIdentity"), "UserId")
        await deny(rig, {"StringEquals": {"aws:userid": user_id}})
        assert [await key.tries("PUT", "/box/k") for key in (leaked, other)] == outcomes


@simulated
async def test_conditions_on_signatures_apply_to_forms(rig):
    at = f"{datetime.fromtimestamp(rig.ann.now_s - 60, UTC):%Y%m%dT%H%M%SZ}"
    scope = f"{at[:8]}/us-east-1/s3/aws4_request"
    fields = {"key": "k", "x-amz-date": at, "x-amz-credential": f"{rig.ann.access_key}/{scope}"}
    conditions = [{name: value} for name, value in fields.items()]
    document = {"expiration": "2100-01-01T00:00:00Z", "conditions": conditions}
    policy = base64.b64encode(json.dumps(document).encode()).decode()
    signature = sigv4.sign(policy, rig.ann.secret, scope)
    signed = form(**fields, policy=policy, x_amz_signature=signature, file="x")
    for condition, outcome in (
        ({"NumericGreaterThan": {"s3:signatureAge": 30_000}}, DENIED),
        ({"NumericGreaterThan": {"s3:signatureAge": 300_000}}, OK),
        ({"StringNotEquals": {"s3:signatureversion": "AWS4-HMAC-SHA256"}}, OK),
        ({"StringEquals": {"s3:x-amz-content-sha256": "UNSIGNED-PAYLOAD"}}, DENIED),
    ):
        await deny(rig, condition)
        assert await rig.stranger.tries("POST", "/box", *signed) == outcome, condition


@pytest.mark.parametrize(
    ("changes", "is_fine_as_deny"),
    [
        ({"Action": ["kms:Decrypt", "s3:PutObjectAnnotation"]}, True),
        ({"Action": "kms:*", "Resource": "arn:aws:kms:eu-west-1:123456789012:key/a"}, True),
        ({"Principal": {"Service": "logging.s3.amazonaws.com"}}, True),
        ({"Action": "s3:ListBucket"}, False),
        ({"Action": "sss:GetObject"}, False),
        ({"Condition": {"StringEquals": {"aws:SourceVpc": "vpc-1"}}}, False),
    ],
)
def test_a_statement_that_asks_for_nothing_is_no_fault(changes, is_fine_as_deny):
    for effect, is_fine in ("Allow", True), ("Deny", is_fine_as_deny):
        one = statement("s3:GetObject", "box/*", effect=effect, Principal="*") | changes
        assert (not parse(json.loads(policy_of(one)), "box").faults) == is_fine


@simulated
async def test_a_deny_follows_a_renamed_user(rig):
    await rig.do("PUT", "/box/k", b"secret")
    keys = rig.s3.parts.keys
    await keys.name(BOB.uid, User("bob"))
    denied = statement("s3:GetObject", "box/*", effect="Deny", Principal={"AWS": "bob"})
    allowed = statement("s3:GetObject", "box/*", Principal="*")
    await rig.do("PUT", "/box?policy", policy_of(allowed, denied).encode())
    for name in ("robert", "rob"):
        await keys.name(BOB.uid, User(name))
        assert await rig.bob.tries("GET", "/box/k") == DENIED
    await rig.allow("s3:GetObject", who="bob")
    assert await rig.bob.tries("GET", "/box/k") == DENIED


def about_name(operator, name):
    return {"Condition": {operator: {"aws:username": name}}}


HOME = "arn:aws:s3:::box/${aws:username}/*"


@pytest.mark.parametrize(
    ("effect", "changes", "expected"),
    [
        ("Deny", about_name("StringEquals", "bob"), DENIED),
        ("Deny", about_name("StringLike", "b*"), DENIED),
        ("Deny", about_name("StringEquals", "eve"), OK),
        ("Deny", about_name("StringNotEquals", "bob"), DENIED),
        ("Deny", about_name("StringNotEquals", "robert"), OK),
        ("Deny", {"Resource": HOME}, DENIED),
        ("Allow", about_name("StringEquals", "bob"), DENIED),
        ("Allow", about_name("StringEquals", "robert"), OK),
        ("Allow", about_name("StringNotEquals", "bob"), DENIED),
        ("Allow", {"Resource": HOME}, DENIED),
    ],
)
@simulated
async def test_a_former_username_only_takes_rights_away(rig, effect, changes, expected):
    await rig.do("PUT", "/box/bob/k", b"secret")
    for name in ("bob", "robert"):
        await rig.s3.parts.keys.name(BOB.uid, User(name))
    allowed = statement("s3:GetObject", "box/*", Principal="*")
    statements = [allowed | {"Effect": effect} | changes, *[allowed] * (effect == "Deny")]
    await rig.do("PUT", "/box?policy", policy_of(*statements).encode())
    assert await rig.bob.tries("GET", "/box/bob/k") == expected


@simulated
async def test_the_keys_of_a_user_whom_the_machine_lacks_do_not_work(rig):
    env, client = rig.client.env, rig.client
    gateway = Gateway(env, client, machine=Machine(env, rules=True))
    present, removed = pwd.getpwnam("daemon").pw_uid, 1_987_654
    for uid, expected in (present, OK), (removed, "InvalidAccessKeyId"):
        key = await new_key(gateway, uid)
        await Accounts(env, client).add(Account(uid, f"user{uid}", uid))
        assert await key.tries("GET", "/") == expected
