"""Generated bucket policies admit the same requests as in MinIO, unless the manual says so."""

import json
from collections import Counter
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection
from random import Random

import pytest
from botocore.exceptions import ClientError

from tests.gateway.s3.inside import play_inside
from tests.support.real_bucket import minio as minio

ARN = "arn:aws:s3:::cold"
KEYS = ("a/1", "a/22", "b/1")
RESOURCES = [ARN + end for end in ("", "", "/*", "/*", "/a/*", "/?/1", "/*2", "/b/1")]
ACTIONS = ["s3:*", "s3:Get*", "s3:*Object", "s3:GetObject", "s3:PutObject", "s3:DeleteObject"]
ACTIONS += ["s3:ListBucket", "s3:GetObjectTagging"]
CONDITIONS = [
    *({operator: {"aws:Referer": ["one", "t*"]}} for operator in ("StringEquals", "StringLike")),
    {"StringNotEquals": {"aws:Referer": ["one", "two"]}},
    {"StringNotLike": {"aws:Referer": "t??"}},
    {"StringEqualsIgnoreCase": {"aws:Referer": "ONE"}},
    {"Null": {"aws:Referer": "true"}},
    {"Null": {"aws:Referer": "false"}, "Bool": {"aws:SecureTransport": "false"}},
    {"Bool": {"aws:SecureTransport": "true"}},
    *({name: {"aws:SourceIp": "127.0.0.0/8"}} for name in ("IpAddress", "NotIpAddress")),
    {"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "192.0.2.1/32"]}},
    {"DateGreaterThan": {"aws:CurrentTime": "2001-01-01T00:00:00Z"}},
    {"DateLessThan": {"aws:CurrentTime": "2001-01-01T00:00:00Z"}},
    {"StringLike": {"s3:prefix": "a/*"}},
    {"NumericLessThan": {"s3:max-keys": "10"}},
]
REQUESTS_EACH = 12


@dataclass(frozen=True)
class Request:
    method: str
    target: str
    referer: str

    @property
    def headers(self):
        return {"referer": self.referer} if self.referer else {}


def draw_policy(random):
    def draw(effect):
        statement = {"Effect": effect, "Principal": {"AWS": ["*"]}}
        statement["Action"] = random.sample(ACTIONS, random.randint(1, 2))
        statement["Resource"] = sorted({*random.sample(RESOURCES, random.randint(1, 3))})
        return statement | (
            {"Condition": random.choice(CONDITIONS)} if random.random() < 0.5 else {}
        )

    effects = ["Allow", *random.choices(["Allow", "Deny"], k=random.randint(0, 2))]
    return {"Version": "2012-10-17", "Statement": [draw(effect) for effect in effects]}


def draw_request(random):
    key = random.choice(KEYS)
    method, target = random.choice(
        [
            ("GET", f"/cold/{key}"),
            ("HEAD", f"/cold/{key}"),
            ("GET", f"/cold/{key}?tagging"),
            ("PUT", f"/cold/{key}"),
            ("DELETE", f"/cold/{key}2"),
            ("GET", f"/cold?prefix={key[:2]}&max-keys={random.choice([5, 50])}"),
            ("GET", "/cold?list-type=2"),
        ]
    )
    return Request(method, target, random.choice(["", "one", "two", "other"]))


def minios_answers(server, cases):
    """For each case None if the policy is refused, or else which requests are admitted."""
    answers, address = [], server.settings.endpoint.removeprefix("http://")
    with closing(server.client()) as client:
        for key in KEYS:
            client.put_object(Bucket="cold", Key=key)

        def is_admitted(request):
            with closing(HTTPConnection(address)) as connection:  # MinIO closes some by itself
                connection.request(request.method, request.target, headers=request.headers)
                with connection.getresponse() as response:
                    return response.status != 403

        for policy, requests in cases:
            try:
                client.put_bucket_policy(Bucket="cold", Policy=json.dumps(policy))
            except ClientError:
                answers.append(None)
            else:
                answers.append([is_admitted(request) for request in requests])
    return answers


def our_answers(directory, cases):
    answers = []

    async def scene(s):
        s.peer = "127.0.0.1:4567"
        for target in ("", *KEYS):
            await s.do("PUT", f"/cold/{target}")

        async def is_admitted(request):
            response = await s.ask(request.method, request.target, b"", request.headers, user="")
            if response.pieces is not None:
                await response.pieces.aclose()
            return response.status != 403

        for policy, requests in cases:
            put = await s.ask("PUT", "/cold?policy", json.dumps(policy).encode())
            answers.append(
                [await is_admitted(one) for one in requests] if put.status < 300 else None
            )

    play_inside(directory, scene)
    return answers


def asks_for_a_missing_referer(policy, request):
    """MinIO takes it for an empty one. For Amazon's `Null` it is missing."""
    conditions = (statement.get("Condition", {}) for statement in policy["Statement"])
    return not request.referer and any("Null" in condition for condition in conditions)


@pytest.mark.long_except("20")
@pytest.mark.parametrize("policies", [20, 400])
def test_requests_get_minios_answer(minio, tmp_path, policies):
    random, same = Random(1), Counter()
    cases = [
        (draw_policy(random), [draw_request(random) for _ in range(REQUESTS_EACH)])
        for _ in range(policies)
    ]
    both = zip(cases, our_answers(tmp_path, cases), minios_answers(minio, cases), strict=True)
    for (policy, requests), ours, theirs in both:
        if theirs is None:
            continue
        assert ours is not None, policy
        for request, our, their in zip(requests, ours, theirs, strict=True):
            assert our == their or asks_for_a_missing_referer(policy, request), (policy, request)
            same[our] += our == their
    assert min(same[True], same[False]) > policies
    assert same.total() > 5 * policies
