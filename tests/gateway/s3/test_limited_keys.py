"""Keys with limits, and temporary keys from AssumeRole."""

import logging
from dataclasses import replace

import msgspec
import pytest

from dfs.gateway.s3.api import routing
from dfs.gateway.s3.auth import key_policies, session_tokens
from dfs.gateway.s3.auth.key_ring import LIMITED
from dfs.gateway.s3.auth.keys import Key, canonical_id
from dfs.gateway.s3.errors import S3Error
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeSymlink
from tests.gateway.s3.inside import USERS, Inside, play_inside, policy
from tests.gateway.s3.requests import Bytes
from tests.gateway.s3.simulated import whole
from tests.support import audit_trail
from tests.support.s3_keys import (
    DENIED,
    OK,
    Holder,
    field,
    new_key,
    outcome,
    policy_of,
    set_clock_ahead,
    statement,
)

ALICE = USERS["alice"]
PUBLIC = policy({"Effect": "Allow", "Action": "s3:GetObject"})
# Documents that are read before the permission is checked.
BODIES = {
    "DeleteObjects": b"<Delete><Object><Key>k</Key></Object></Delete>",
    "PutObjectLegalHold": b"<LegalHold><Status>ON</Status></LegalHold>",
    "PutObjectRetention": b"<Retention/>",
    "PutObjectTagging": b"<Tagging/>",
}


@pytest.mark.parametrize("uid", [0, ALICE])
def test_every_operation_checks_the_limits_of_root_and_owner(tmp_path, uid):
    async def scene(s: Inside) -> None:
        await s.do("PUT", "/bucket/k", b"data")
        await s.set_policy({"Effect": "Allow", "Action": "s3:*"})
        elsewhere = await new_key(s.gateway, uid, buckets=("buck", "bucket2"))
        reader = await new_key(s.gateway, uid, read_only=True)
        for path, table in (("/bucket", routing._BUCKET), ("/bucket/k", routing._OBJECT)):
            for (method, subresource), (name, _) in table.items():
                if name in ("PostObject", "PutBucketReplication", "PutBucketWebsite"):
                    continue  # a form is signed in its fields; nobody can do the others
                request = method, f"{path}?{subresource}", BODIES.get(name, b"")
                assert b"the limits of this key" in (await elsewhere.ask(*request)).body, name
                is_denied = await reader.tries(*request) == DENIED
                assert is_denied == (method not in ("GET", "HEAD")), name

    play_inside(tmp_path, scene)


def test_a_key_for_a_bucket_has_its_objects_and_nothing_else(tmp_path):
    async def scene(s: Inside) -> None:
        await s.do("PUT", "/other")
        await s.do("PUT", "/other/k", b"private")
        directory = (await s.parts.buckets.find("bucket")).directory
        await s.client.perform(MakeSymlink(directory, b"link", b"../other", ROOT))
        key = await new_key(s.gateway, ALICE, buckets=("bucket", "later"))
        assert await key.buckets() == ["bucket"]
        for path in ("link/k", "../other/k", "%2E%2E/other/k"):
            assert await key.tries("GET", f"/bucket/{path}") == "NoSuchKey"
        for header, value, expected in (
            ("x-amz-acl", "private", OK),
            ("x-amz-tagging", "a=b", OK),
            ("x-amz-acl", "public-read", DENIED),
            ("x-amz-grant-read", f"id={canonical_id(USERS['bob'])}", DENIED),
            ("x-amz-object-lock-legal-hold", "ON", DENIED),
            ("x-amz-copy-source", "other/k", DENIED),
        ):
            assert await key.tries("PUT", "/bucket/k", b"", {header: value}) == expected, header
        for setting in ("policy", "acl", "lifecycle", "notification", "versioning"):
            assert await key.tries("PUT", f"/bucket?{setting}") == DENIED
        for headers in ({"x-amz-acl": "public-read"}, {"x-amz-bucket-object-lock-enabled": "true"}):
            assert await key.tries("PUT", "/later", b"", headers) == DENIED
        assert await key.tries("PUT", "/later") == OK
        assert await key.tries("DELETE", "/later") == DENIED
        assert await key.tries("DELETE", "/bucket/k") == OK

    play_inside(tmp_path, scene)


def test_a_wildcard_does_not_let_a_key_get_around_its_policy(tmp_path):
    async def scene(s: Inside) -> None:
        async def key_with(*statements: dict) -> Holder:
            return await new_key(s.gateway, ALICE, policy=policy_of(*statements))

        await s.do("PUT", "/bucket/secret", b"data")
        no_secret = statement("s3:GetObject", "bucket/secret", effect="Deny")
        for key in (
            await key_with(statement("s3:*"), no_secret),
            await key_with(statement("s3:*", "bucket", "bucket/open/*")),
            await key_with(statement("s3:Put*")),
        ):
            assert await key.tries("GET", "/bucket/secret?versionId=null") == DENIED
            assert await key.tries("PUT", "/bucket?policy", PUBLIC) == DENIED
            for target in ("/bucket?acl", "/bucket/secret?acl", "/bucket?lifecycle"):
                assert await key.tries("PUT", target, b"", {"x-amz-acl": "public-read"}) == DENIED
        for allowed in (statement("s3:*", "bucket", "bucket/*"), statement("s3:PutBucketPolicy")):
            assert await (await key_with(allowed)).tries("PUT", "/bucket?policy", PUBLIC) == OK

    play_inside(tmp_path, scene)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ('{"Statement": [],}', "remove the comma"),
        ("[" * 20_000, "must be valid JSON"),
        ("{}", "with a Statement"),
        (policy_of(statement("s3:*", Conditions={})), "'Conditions' is no element"),
        (policy_of(statement("s3:*", Principal="*")), "'Principal' is no element"),
        (policy_of(statement("GetObject")), "is no Action"),
        (policy_of(statement("s3:*", Resource="photos/*")), "is no Resource"),
        (policy_of({"Effect": "Allow", "Action": "s3:*"}), "either Resource or NotResource"),
        (policy_of(statement("s3:*", "${aws:user}")), "aws:userid?"),
        (policy_of(statement("s3:*", Condition={"Bool": {"aws:x": True}})), "condition key"),
        (policy_of(statement("s3:*", "\ud800")), "must be valid JSON"),
        (policy_of(statement("s3:*", "x" * 3000)), "2048 bytes"),
    ],
    ids=lambda value: value[:20],
)
def test_a_bad_policy_is_refused_with_its_cause(text, cause):
    with pytest.raises(S3Error) as raised:
        key_policies.checked(text, key_policies.SESSION_MAX_BYTES)
    assert cause in raised.value.message


def test_a_temporary_key_expires_and_ends_with_its_parent(tmp_path, monkeypatch):
    async def scene(s: Inside) -> None:
        large = bytes(1 << 20)
        await s.do("PUT", "/bucket/k", large)
        ends_ns = s.parts.env.clock.wall_ns() + 2000 * 10**9
        parent = await new_key(s.gateway, ALICE, expires_ns=ends_ns)
        records = await s.parts.keys.documents.names()
        short, long = await parent.assume(DurationSeconds=900), await parent.assume()
        assert await s.parts.keys.documents.names() == records
        assert session_tokens.decode(long.token).expires_ns == ends_ns
        downloads = [await short.begin("GET", "/bucket/k") for _ in range(2)]

        set_clock_ahead(monkeypatch, s.gateway, 1000)
        await s.parts.env.clock.sleep(0.1)
        assert await short.tries("GET", "/") == "ExpiredToken"
        assert await long.tries("GET", "/") == OK
        assert await whole(downloads[0]) == large

        set_clock_ahead(monkeypatch, s.gateway, 1000)
        with pytest.raises(ConnectionAbortedError):
            await whole(downloads[1])
        assert await long.tries("GET", "/") == await parent.tries("GET", "/") == "ExpiredToken"
        assert outcome(await parent.sts()) == "ExpiredToken"

        parent = await new_key(s.gateway, ALICE)
        child = await parent.assume()
        await s.parts.key_ring.remove(parent.access_key)
        assert await child.tries("GET", "/") == "InvalidAccessKeyId"
        await s.parts.keys.create(Key(parent.secret, ALICE, ALICE), None, parent.access_key)
        assert await child.tries("GET", "/") == "InvalidToken"

    play_inside(tmp_path, scene)


def test_wrong_tokens_and_requests_get_the_errors_of_the_protocol(tmp_path):
    async def scene(s: Inside) -> None:
        parent = await new_key(s.gateway, ALICE)
        child = await parent.assume(Policy=policy_of(statement("s3:List*")), RoleSessionName="ci")
        assert field(await parent.sts("GetCallerIdentity"), "Arn").endswith(":user/alice")
        assert field(await child.sts("GetCallerIdentity"), "Arn").endswith("role/alice/ci")
        widened = msgspec.structs.replace(session_tokens.decode(child.token), policy="")
        for token in ("", "x", "dfs1.é", child.token[:-9], session_tokens.encode(widened)):
            assert await replace(child, token=token).tries("GET", "/") == "InvalidToken"
        assert await replace(parent, token=child.token).tries("PUT", "/bucket/k") == OK
        no_sts = policy_of(statement("sts:AssumeRole", effect="Deny"))
        for holder, parameters, code in (
            (child, {}, DENIED),
            (await new_key(s.gateway, ALICE, policy=no_sts), {}, DENIED),
            (Holder(s.gateway), {}, "MissingAuthenticationToken"),
            (replace(parent, secret="wrong"), {}, "SignatureDoesNotMatch"),
            (replace(parent, access_key="X" * 20), {}, "InvalidClientTokenId"),
            (parent, {"Action": "CreateRole"}, "InvalidAction"),
            (parent, {"DurationSeconds": 899}, "ValidationError"),
            (parent, {"DurationSeconds": "1h"}, "ValidationError"),
            (parent, {"RoleSessionName": "a\nb"}, "ValidationError"),
            (parent, {"PolicyArns.member.1.arn": "readonly"}, "ValidationError"),
            (parent, {"Policy": ""}, "MalformedPolicyDocument"),
            (parent, {"Policy": "x" * 100_000}, "MaxMessageLengthExceeded"),
        ):
            response = await holder.sts(**parameters)
            assert (outcome(response), field(response, "Type")) == (code, "Sender")
        changed = parent.sts_request("AssumeRole", DurationSeconds=900)
        changed.body = Bytes(b"Action=AssumeRole")
        assert outcome(await s.gateway.answer(changed)) == "SignatureDoesNotMatch"

    play_inside(tmp_path, scene)


def test_a_key_without_its_own_limits_does_not_work(tmp_path):
    async def scene(s: Inside) -> None:
        key = await new_key(s.gateway, ALICE, read_only=True)
        document = LIMITED + key.access_key
        assert await s.parts.keys.find(key.access_key) is None
        assert await replace(key, access_key=document).tries("GET", "/") == "InvalidAccessKeyId"
        await s.parts.keys.documents.change(document, lambda _: Key(key.secret, ALICE, ALICE))
        assert await key.tries("GET", "/") == "InvalidAccessKeyId"

    play_inside(tmp_path, scene)


def test_the_audit_trail_names_the_person_and_no_secret(tmp_path, monkeypatch, caplog):
    async def scene(s: Inside) -> None:
        parent = await new_key(s.gateway, ALICE, buckets=("bucket",))
        await audit_trail.turn_on(s.client)
        child = await parent.assume(RoleSessionName="nightly")
        await child.ask("PUT", "/bucket/k")
        await child.ask("PUT", "/other")
        set_clock_ahead(monkeypatch, s.gateway, 4000)
        await child.ask("GET", "/bucket/k")
        records = await audit_trail.records(s.client)
        own = [one for one in records if (one.uid, one.device) == (ALICE, parent.access_key)]
        assert [one.action for one in own] == ["token", "save", "refused", "refused"]
        assert f"{child.access_key} (nightly)" in own[0].detail
        for secret in (parent.secret, child.secret, child.token):
            assert secret not in f"{records} {caplog.text}"

    caplog.set_level(logging.INFO)
    play_inside(tmp_path, scene)
