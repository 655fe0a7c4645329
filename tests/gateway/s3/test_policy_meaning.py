"""A policy means what it says or is refused, and a stored one with a slip gives no more access."""

import json
from itertools import product

import pytest

from dfs.gateway.s3.auth import authorization, key_policies
from dfs.gateway.s3.auth.keys import ANYBODY, Identity
from dfs.gateway.s3.auth.policy import actions, operators, texts
from dfs.gateway.s3.auth.policy.parser import parse
from dfs.gateway.s3.errors import S3Error
from dfs.messages.common import Credentials
from tests.gateway.s3.inside import BUCKET, play_inside, policy
from tests.support.s3_directories import directory, rights

ARN = "arn:aws:s3:::bucket"
BOB = Identity(Credentials(2002, 2002), "KEY", "bob")
OFFICE = {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}


def document(*statements):
    return {"Version": "2012-10-17", **json.loads(policy(*statements))}


def allow(action, *keys, **more):
    resources = [ARN + key for key in keys or ("", "/*")]
    return {"Effect": "Allow", "Action": action, "Resource": resources, **more}


def deny(action, *keys, **more):
    return allow(action, *keys, **more) | {"Effect": "Deny"}


VALID = {
    "office": document(allow("s3:GetObject", "/public/*", Condition=OFFICE)),
    "homes": document(allow("s3:*Object", "/${aws:username}/*", Principal={"AWS": "bob"})),
    "denials": document(
        allow("s3:*"),
        deny(["s3:DeleteObject", "s3:ListBucket"]),
        deny("s3:PutObject", "/*", Condition={"Bool": {"aws:SecureTransport": "false"}}),
        deny("s3:GetObject", "/*", Condition={"DateLessThan": {"aws:CurrentTime": "2030-01-01"}}),
    ),
    "negations": {
        "Statement": [
            {"Effect": "Allow", "Principal": "*", "NotAction": "s3:PutObject", "Resource": "*"},
            {"Effect": "Deny", "NotPrincipal": "bob", "Action": "*", "NotResource": ARN},
        ]
    },
}
# Texts in which a slip gives another valid policy: a name, a key, a pattern, an address or a date.
FREE = ("bob", "192.0.2.0/24", "2030-01-01", "/public/*", "/${aws:username}/*", "/*", "*")
REQUESTS = list(
    product(
        [ANYBODY, BOB],
        [
            *product(["s3:GetObject", "s3:PutObject", "s3:DeleteObject"], ["/public/a", "/bob/a"]),
            ("s3:ListBucket", ""),
        ],
        [("192.0.2.7", "true"), ("10.0.0.1", "false")],
    )
)


def verdicts(understood):
    """For each request 0 if it is denied, 2 if it is allowed, and otherwise 1."""
    found = []
    for who, (action, key), (address, is_secure) in REQUESTS:
        context = {"aws:sourceip": (address,), "aws:securetransport": (is_secure,)}
        context |= {
            "aws:currenttime": ("1800000000",),
            "aws:username": (who.name,)[: bool(who.name)],
        }
        verdict = authorization.decide(understood, who, action, f"bucket{key}", context)
        found.append({False: 0, None: 1, True: 2}[verdict])
    return found


def misspelled(text):
    """Each slip, and whether it lies in a part of the text that is free."""
    free = max((len(end) for end in FREE if text.endswith(end)), default=0)
    yield text + "s", free > 0
    for at, letter in enumerate(text):
        for instead in {"", "x", 2 * letter, letter.swapcase()} - {letter}:
            yield text[:at] + instead + text[at + 1 :], at >= len(text) - free


def slips(value):
    """Each value with one slip, and whether that may give another valid policy."""
    if isinstance(value, str):
        yield from misspelled(value)
    elif isinstance(value, list):
        for at, item in enumerate(value):
            for wrong, is_free in slips(item):
                yield [*value[:at], wrong, *value[at + 1 :]], is_free
    else:
        for name, item in value.items():
            rest = {other: one for other, one in value.items() if other != name}
            if name != "Statement":  # no release has stored a policy without it
                yield rest, name in ("Condition", *operators.OPERATORS)
                yield from ((rest | {wrong: item}, False) for wrong, _ in misspelled(name))
            yield from ((rest | {name: wrong}, is_free) for wrong, is_free in slips(item))


@pytest.mark.long_except("denials", "negations")
@pytest.mark.parametrize("name", VALID)
def test_no_single_slip_gives_more_access(name):
    original = parse(VALID[name], "bucket")
    assert not original.faults
    meant, refused = verdicts(original.policy), 0
    for slipped, is_free in slips(VALID[name]):
        parsed = parse(slipped, "bucket")
        refused += bool(parsed.faults)
        if not is_free:
            found = verdicts(parsed.policy)
            assert all(map(int.__le__, found, meant)), slipped
            assert parsed.faults or found == meant, slipped
    assert refused > 200


@pytest.mark.parametrize(
    ("statement", "told"),
    [
        (deny("s3:DeleteObjects"), "statement 2: 's3:DeleteObjects' is no Action: did you mean"),
        (deny("DeleteObject"), "did you mean s3:DeleteObject?"),
        (deny("s3:*", Conditions=OFFICE), "did you mean Condition?"),
        (deny("s3:DeleteObject", ""), "applies only to objects"),
        (deny(["s3:ListBucket", "s3:GetObject"], "/*"), "s3:ListBucket applies only to a bucket"),
        (deny("s3:*", Resource="bucket/*"), "is no Resource"),
        (deny("s3:*", "s/*"), "is not of this bucket"),
        (deny("s3:*", Principal={"AWS": "arn:aws:iam:::user/*"}), "is no Principal"),
        (deny("s3:*", Principal={"AWS": "arn:aws:iam::*:root"}), "is no Principal"),
        (allow("s3:*", Principal={"Service": "*"}), "is no Principal"),
        (deny("s3:*", "/${aws:usrname}"), "did you mean aws:username?"),
        (deny("s3:*", "/${aws:username"), "incomplete variable"),
        (deny("s3:*", Condition={"StringEqual": {"s3:prefix": "a"}}), "did you mean StringEquals?"),
        (deny("s3:*", Condition={"IpAddress": {"aws:SourceIp": "127.0.0.*"}}), "192.0.2.0/24"),
        (deny("s3:*", Condition={"StringEquals": {"aws:SourceIp": "10.0.0.0/8"}}), "IpAddress"),
        (deny("s3:*", Condition={"DateLessThan": {"aws:CurrentTime": "31.12.2020"}}), "2030-"),
        (deny("s3:*", Condition={"Bool": {"aws:Referer": "true"}}), "cannot test"),
        (deny("s3:*", Condition={"Bool": {"aws:MultiFactorAuthPresent": False}}), "never apply"),
        (deny("s3:GetObject", Condition={"StringLike": {"s3:prefix": "a*"}}), "only listings"),
        (allow("s3:*", Condition={"IpAddress": {}}), "needs a key"),
        (deny("s3:*", Condition={"IpAddress": {"aws:SourceIp": []}}), "has no value"),
    ],
)
def test_a_refusal_names_the_place_and_the_remedy(statement, told):
    with pytest.raises(S3Error) as raised:
        authorization.check_policy(document(allow("s3:*"), statement), "bucket")
    assert told in raised.value.message


def test_large_policies_take_no_more_than_linear_work(monkeypatch):
    """Any user can send one. With a pattern that backtracks, the first would take hours."""
    assert parse(document(deny("s3:*", "/${" + " " * 20_000)), "bucket").faults
    calls, meant_by = [], actions.meant_by
    monkeypatch.setattr(actions, "meant_by", lambda action: calls.append(0) or meant_by(action))
    tags = {f"s3:ExistingObjectTag/{number}": "x" for number in range(30)}
    assert not parse(document(deny(["*"] * 30, Condition={"StringEquals": tags})), "bucket").faults
    assert len(calls) < 100


def test_amazons_usual_restriction_to_an_office_holds(tmp_path):
    async def scene(s):
        elsewhere = {"NotIpAddress": OFFICE["IpAddress"], "Bool": {"aws:ViaAWSService": "false"}}
        await s.set_policy(deny("s3:PutObject", Condition=elsewhere))
        assert await s.refusal("PUT", f"{BUCKET}/a", b"x") == "AccessDenied"
        s.peer = "192.0.2.7:4567"
        await s.do("PUT", f"{BUCKET}/a", b"x")

    play_inside(tmp_path, scene)


def test_a_repeated_element_is_refused():
    with pytest.raises(S3Error, match="'Resource' occurs twice"):
        texts.decoded('{"Statement": {"Resource": "a", "Resource": "b"}}')


@pytest.mark.parametrize(
    ("operator", "holds_for"),
    [
        ("ForAnyValue:StringNotEquals", ["b", "ab"]),
        ("ForAllValues:StringNotEquals", ["", "b"]),
        ("ForAnyValue:StringEquals", ["a", "ab"]),
        ("ForAllValues:StringEquals", ["", "a"]),
        ("StringNotEquals", ["", "b"]),
    ],
)
def test_operators_on_sets(operator, holds_for):
    condition, key = {operator: {"s3:RequestObjectTagKeys": ["a"]}}, "s3:requestobjecttagkeys"
    sets = ["", "a", "b", "ab"]
    assert [one for one in sets if operators.hold(condition, {key: (*one,)})] == holds_for


@pytest.mark.parametrize(
    ("pattern", "name", "matched"),
    [
        ("${aws:username}/*", "bob", ["bob/a"]),
        ("${aws:username}/*", "*", ["*/a"]),
        ("${aws:username}/*", "", []),
        ("${AWS:Username, 'guest'}/?", "", ["guest/a"]),
        ("${*}/a", "bob", ["*/a"]),
    ],
)
def test_a_variable_has_its_value_and_is_never_a_wildcard(pattern, name, matched):
    context, keys = {"aws:username": (name,)} if name else {}, ["bob/a", "*/a", "/a", "guest/a"]
    assert [key for key in keys if operators.is_like(key, pattern, context)] == matched


def test_a_stored_key_keeps_what_is_understood():
    listing = {"Effect": "Allow", "Action": ["s3:ListBucket", "s3:*Object"], "Resource": f"{ARN}/*"}
    denial = {
        "Effect": "Deny",
        "Action": ["s3:DeleteObjects", "admin:*", "ec2:*", "s3:CreateJob"],
        "Resource": "*",
    }
    never = denial | {"Action": "*", "Condition": {"StringEquals": {"aws:SourceVpc": "vpc-1"}}}
    stored = key_policies.parsed(json.dumps({"Statement": [listing, denial, never]}))
    assert key_policies.allows(stored, "s3:PutObject", "bucket/a", {})
    assert not key_policies.allows(stored, "s3:DeleteObject", "bucket/a", {})


def test_a_deny_that_minio_would_extend_to_the_bucket_is_pointed_out():
    def left_open(*keys, action="s3:*"):
        statement = {"Effect": "Deny", "Action": action, "Resource": [ARN + key for key in keys]}
        return key_policies.buckets_left_open(json.dumps({"Statement": statement}))

    assert left_open("/*") == [ARN]
    assert left_open("/*", "") == left_open("/a/*") == left_open("/*", action="s3:GetObject") == []


def test_each_user_gets_a_folder_by_a_variable(tmp_path):
    async def scene(s):
        homes = document(allow("s3:*Object", "/${aws:username}/*"))
        await s.do("PUT", f"{BUCKET}?policy", json.dumps(homes).encode())
        await s.do("PUT", f"{BUCKET}/bob/a", b"x", user="bob")
        assert await s.read(f"{BUCKET}/bob/a", user="bob") == b"x"
        for user in ("carol", ""):
            assert await s.refusal("GET", f"{BUCKET}/bob/a", user=user) == "AccessDenied"
        assert rights(await directory(s)) == {"bob": "", "carol": ""}

    play_inside(tmp_path, scene)


@pytest.mark.parametrize(
    ("statement", "bobs"),
    [
        (allow("s3:*", Principal={"AWS": "arn:aws:iam::*:user/bob"}), "rwx"),
        (allow("s3:*", Principal={"AWS": "arn:aws:iam::*:root"}), ""),
        (allow("s3:*", Conditions=OFFICE), ""),
    ],
)
def test_a_gateway_closes_what_a_stored_policy_has_opened_by_mistake(
    tmp_path, expected_logs, statement, bobs
):
    expected_logs("the policy of bucket bucket is not understood", required=not bobs)

    def store(bucket):
        bucket.policy = document(statement)
        return bucket

    async def scene(s):
        await s.do("PUT", f"{BUCKET}/a", b"x")
        await s.set_policy(allow("s3:*"))
        await s.parts.buckets.documents.change("bucket", store)
        assert await s.refusal("GET", f"{BUCKET}/a", user="carol") == "AccessDenied"
        await s.parts.buckets.repair()
        assert rights(await directory(s)) == {"bob": bobs, "carol": ""}

    play_inside(tmp_path, scene)


def test_a_deny_covers_versions_and_a_prefix_counts_only_in_listings(tmp_path):
    async def scene(s):
        await s.do("PUT", f"{BUCKET}/a", b"x")
        await s.set_policy(allow("s3:Get*"), deny("s3:GetObject"))
        assert await s.refusal("GET", f"{BUCKET}/a?versionId=null", user="bob") == "AccessDenied"
        below = {"StringLike": {"s3:prefix": "in/*"}}
        await s.set_policy(allow(["s3:ListBucket", "s3:GetObject"], Condition=below))
        await s.do("GET", f"{BUCKET}?prefix=in/", user="bob")
        assert await s.refusal("GET", f"{BUCKET}/a?prefix=in/", user="bob") == "AccessDenied"

    play_inside(tmp_path, scene)


def test_whoever_is_refused_learns_nothing_of_a_deleted_key(tmp_path, monkeypatch):
    reads = []
    monkeypatch.setattr("dfs.client.origin.note_read_of_version", lambda *read: reads.append(read))

    async def scene(s):
        enabled = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        await s.do("PUT", f"{BUCKET}?versioning", enabled)
        old = (await s.do("PUT", f"{BUCKET}/a", b"x")).headers["x-amz-version-id"]
        marker = (await s.do("DELETE", f"{BUCKET}/a")).headers["x-amz-version-id"]
        for target in ("a", "never", f"a?versionId={marker}", f"a?versionId={old}"):
            assert await s.refusal("GET", f"{BUCKET}/{target}", user="bob") == "AccessDenied"
        assert not reads
        assert await s.refusal("GET", f"{BUCKET}/a") == "NoSuchKey"
        assert await s.read(f"{BUCKET}/a?versionId={old}") == b"x"
        assert len(reads) == 1

    play_inside(tmp_path, scene)


def test_ones_own_bucket_with_locks_is_not_called_somebody_elses(tmp_path):
    async def scene(s):
        assert await s.refusal("PUT", BUCKET) == "BucketAlreadyOwnedByYou"
        assert await s.refusal("PUT", BUCKET, user="bob") == "BucketAlreadyExists"

    play_inside(tmp_path, scene, {"x-amz-bucket-object-lock-enabled": "true"})
